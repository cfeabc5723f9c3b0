// Helpers for the DOM.

export const $ = (selector, root = document) => root.querySelector(selector);
export const $$ = (selector, root = document) => [...root.querySelectorAll(selector)];

// The elements that match in a node, including itself.
export const within = (selector, node) => {
  if (!(node instanceof Element)) return [];
  return [node, ...$$(selector, node)].filter((element) => element.matches(selector));
};

export const on = (target, type, listener, options) => {
  target?.addEventListener(type, listener, options);
};

// Listen on the document, so that replaced elements need no new listeners.
export const onAny = (type, selector, listener) => {
  document.addEventListener(type, (event) => {
    const element = event.target instanceof Element && event.target.closest(selector);
    if (element) listener(event, element);
  });
};

export const number = (value) => new Intl.NumberFormat("en-US").format(value);

export const things = (count, word) => `${number(count)} ${word}${count === 1 ? "" : "s"}`;

// Announce a text to screen readers.
export const say = (text) => {
  let place = $("#spoken");
  if (!place) {
    place = document.createElement("div");
    place.id = "spoken";
    place.className = "visually-hidden";
    place.setAttribute("role", "status");
    document.body.append(place);
  }
  place.textContent = text;
};

export const root = () => document.documentElement.dataset.root ?? "";
