// Change an element in place to match a newer version, without disturbing the user.
//
// A form in use stays as it is, with its hidden fields, so it still sends what its page showed. If
// somebody has typed into it, it even outlives its subject, but can then no longer be sent.
// [data-kept] marks what updates don't contain, or what belongs to a script.

import { $, $$ } from "./dom.js";

// The user or a script sets these.
const LOCAL_ATTRIBUTES = new Set(["open", "tabindex", "data-copied", "data-sent"]);
const FIELDS = "input:not([type=hidden]), select, textarea";

const isElement = (node) => node instanceof Element;
const within = (selector, node) =>
  isElement(node) ? [node, ...$$(selector, node)].filter((one) => one.matches(selector)) : [];

const isEdited = (field) => {
  if (field.matches("select")) {
    const preset = [...field.options].findIndex((option) => option.defaultSelected);
    return field.selectedIndex > -1 && field.selectedIndex !== Math.max(0, preset);
  }
  if (field.matches("[type=checkbox], [type=radio]")) return field.checked !== field.defaultChecked;
  return field.value !== field.defaultValue;
};

// The server returns the input of a refused form as the defaults of its fields. See mistakes.py.
const isTyped = (form) =>
  form.matches("[data-refused], [data-kept]") || $$(FIELDS, form).some(isEdited);
const typedForms = (node) => within("form", node).filter(isTyped);
export const hasInput = () => typedForms(document.body).length > 0;

// What a form does, and to what.
const SUBJECT = "input[type=hidden]:not([name=csrf_token], [name=form_page], [name^='shown.'])";
const purposeOf = (form) =>
  JSON.stringify([form.getAttribute("action"), ...$$(SUBJECT, form).map((one) => one.value)]);

const offers = (node, form) =>
  within("form", node).some((other) => purposeOf(other) === purposeOf(form));

// The name of a row, a card or a notice, without the remarks that change.
const nameOf = (element) => {
  const name = element.matches("tr")
    ? element.firstElementChild
    : $(":scope > .card-head > h2, :scope > div > .notice-title", element);
  const copy = name?.cloneNode(true);
  for (const remark of copy ? $$(".badge, .sub, time", copy) : []) remark.remove();
  return copy?.textContent.trim();
};

// Nodes with the same key are versions of each other, in their order.
const keyOf = (node) => {
  if (!isElement(node)) return node.nodeName;
  if (node.matches("form")) return purposeOf(node);
  if (node.matches("[data-live]")) return "live";
  const label = node.getAttribute("id") ?? node.dataset.part;
  return [node.nodeName, label ?? [node.classList[0], nameOf(node)]].join();
};

const pathOf = (element, top) => {
  const path = [];
  for (let at = element; at !== top; at = at.parentElement) {
    path.unshift([...at.parentElement.children].indexOf(at));
  }
  return path;
};

const atPath = (path, top) => path.reduce((at, index) => at?.children[index], top);

// A button in a table must not become the button of another row just before it is pressed.
const movesButton = (table, fresh) =>
  $$("tr form button:is(:hover, :focus)", table).some(({ form }) => {
    const other = atPath(pathOf(form, table), fresh);
    return !other?.matches("form") || purposeOf(other) !== purposeOf(form);
  });

const isHeld = (element, fresh) => {
  if (element.matches("[data-kept], [data-selecting]")) return true;
  if (element.matches("form")) return isTyped(element) || $(`:is(${FIELDS}):focus`, element);
  if (!element.matches("table, ul")) return false;
  return $("[data-menu][open], .pick input:checked", element) || movesButton(element, fresh);
};

// Map each child of `fresh` to its older version, if it has one.
const pairsOf = (element, fresh) => {
  const pairs = new Map();
  const waiting = new Map();
  for (const node of element.childNodes) {
    const [form] = typedForms(node);
    const other = form && [...fresh.children].find((one) => !pairs.has(one) && offers(one, form));
    if (other?.nodeName === node.nodeName) {
      pairs.set(other, node);
    } else {
      const key = keyOf(node);
      if (!waiting.has(key)) waiting.set(key, []);
      waiting.get(key).push(node);
    }
  }
  for (const other of fresh.childNodes) {
    if (!pairs.has(other)) pairs.set(other, waiting.get(keyOf(other))?.shift());
  }
  return pairs;
};

// Remove an outdated node, except for typed forms and what labels them.
const discard = (node) => {
  if (isElement(node) && node.matches("[data-kept]")) return;
  if (!typedForms(node).length) node.remove();
  else if (!node.matches("form, tr, details")) [...node.childNodes].forEach(discard);
};

const mergeChildren = (element, fresh) => {
  const pairs = pairsOf(element, fresh);
  const paired = new Set(pairs.values());
  for (const node of [...element.childNodes]) if (!paired.has(node)) discard(node);
  let next = element.firstChild;
  for (const other of [...fresh.childNodes]) {
    const node = pairs.get(other) ?? other.cloneNode(true);
    // Pass what has no newer version, and text, which moves without losing any state.
    while (next && (!paired.has(next) || (isElement(node) && !isElement(next)))) {
      next = next.nextSibling;
    }
    // Moving an element would take the focus from it, so the others move around it.
    if (node === next || node.contains(document.activeElement)) next = node.nextSibling;
    else element.insertBefore(node, next);
    if (paired.has(node)) mergeNode(node, other);
  }
};

const mergeAttributes = (element, fresh) => {
  for (const name of new Set([...element.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (LOCAL_ATTRIBUTES.has(name) || value === element.getAttribute(name)) continue;
    if (value === null) element.removeAttribute(name);
    else element.setAttribute(name, value);
  }
};

const mergeNode = (node, fresh) => {
  if (node.isEqualNode(fresh)) return;
  if (!isElement(node)) {
    node.nodeValue = fresh.nodeValue;
  } else if (!isHeld(node, fresh)) {
    mergeAttributes(node, fresh);
    mergeChildren(node, fresh);
    // A field that was once edited doesn't follow its default by itself.
    if (node.matches("form")) HTMLFormElement.prototype.reset.call(node);
  }
};

const setOutdated = (form, isOutdated) => {
  if (isOutdated === Boolean($("[data-outdated]", form))) return;
  for (const button of $$("button", form)) button.disabled = isOutdated;
  if (!isOutdated) {
    $("[data-outdated]", form).remove();
    return;
  }
  const note = document.createElement("p");
  note.className = "why-not";
  note.dataset.outdated = "";
  note.setAttribute("role", "status");
  note.textContent = "This form no longer applies.";
  ($(".card-body", form) ?? form).append(note);
};

export const merge = (element, fresh) => {
  const focused = document.activeElement;
  const top = focused.parentElement?.closest("[data-part]");
  const path = top && pathOf(focused, top);
  mergeNode(element, fresh);
  for (const form of typedForms(element)) setOutdated(form, !offers(fresh, form));
  if (path && !focused.isConnected) atPath(path, top)?.focus({ preventScroll: true });
};

// Updates don't repeat the answer to a form: its result, or why it was refused and what was typed.
export const keepAnswer = () => {
  for (const notice of $$("main > .notice[role=status]")) notice.dataset.kept = "";
  // The address is the form's action, but the page's other forms have to name the page.
  const address = $("main > [data-address]")?.dataset.address;
  if (address) history.replaceState(null, "", address);
  const action = $("main[data-answer]")?.dataset.answer;
  if (!action) return;
  for (const notice of $$("main .notice.error")) notice.dataset.kept = "";
  for (const form of $$("main form[method=post]")) {
    const wasSent = form.getAttribute("action").split("?")[0] === action;
    const isFilled = $$(FIELDS, form).some((field) => field.value);
    if ($("[aria-invalid]", form) || (wasSent && isFilled)) form.dataset.refused = "";
  }
};
