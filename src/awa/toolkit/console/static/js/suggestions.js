// Suggest fields and their values for the term at the cursor of a search field.

import { $, on, root } from "./dom.js";

const SHOWN_MAX_COUNT = 50;
const loaded = new Map();

// Return [text, meaning] for each value of a field, or for each field if there is none.
const choicesOf = (field) => {
  if (!loaded.has(field)) {
    const request = fetch(`${root()}/jobs/suggestions?field=${encodeURIComponent(field)}`)
      .then((response) => (response.ok ? response.json() : Promise.reject(response.status)))
      .catch(() => {
        loaded.delete(field); // The search works without suggestions, and the next key asks again.
        return [];
      });
    loaded.set(field, request);
  }
  return loaded.get(field);
};

// Return the field at the cursor, and what has been typed of its name or last value.
const termAt = (box) => {
  const before = box.value.slice(0, box.selectionStart).replace(/"(?:[^"\\]|\\.)*"/g, "_");
  if (before.includes('"') || /^\S/.test(box.value.slice(box.selectionStart))) return null;
  const [, field = "", typed] = /^-?(?:(\w+):(?:.*,)?)?(.*)$/.exec(before.split(/\s/).at(-1));
  return { field: field.toLowerCase(), typed };
};

const optionOf = ([text, meaning], index) => {
  const option = Object.assign(document.createElement("li"), { id: `suggestion-${index}` });
  option.setAttribute("role", "option");
  option.append(
    Object.assign(document.createElement("span"), { className: "mono", textContent: text }),
    Object.assign(document.createElement("small"), { textContent: meaning }),
  );
  return option;
};

export const startSuggestions = () => {
  const box = $('input[name="q"]:not([type="hidden"])');
  if (!box) return;
  const list = Object.assign(document.createElement("ul"), { id: "suggestions" });
  list.setAttribute("role", "listbox");
  list.setAttribute("aria-label", "Suggestions");
  box.setAttribute("role", "combobox");
  box.setAttribute("aria-autocomplete", "list");
  box.setAttribute("aria-controls", list.id);
  box.autocomplete = "off";
  box.after(list);
  let active = null;
  let latest = null;

  const activate = (option) => {
    active?.removeAttribute("aria-selected");
    active = option;
    if (!option) return box.removeAttribute("aria-activedescendant");
    option.setAttribute("aria-selected", "true");
    option.scrollIntoView({ block: "nearest" });
    box.setAttribute("aria-activedescendant", option.id);
  };
  const show = (choices) => {
    activate(null);
    list.replaceChildren(...choices.slice(0, SHOWN_MAX_COUNT).map(optionOf));
    list.hidden = choices.length === 0;
    list.style.top = `${box.offsetTop + box.offsetHeight}px`;
    box.setAttribute("aria-expanded", String(!list.hidden));
  };
  const close = () => {
    latest = null;
    show([]);
  };
  const suggest = async () => {
    close();
    const term = (latest = termAt(box));
    if (!term) return;
    const choices = await choicesOf(term.field);
    if (term !== latest || choices.some(([text]) => text === term.typed)) return;
    const place = ([text]) => text.toLowerCase().indexOf(term.typed.toLowerCase());
    const matches = choices.filter((choice) => (term.field ? place(choice) >= 0 : !place(choice)));
    show(matches.sort((a, b) => Math.sign(place(a)) - Math.sign(place(b))));
  };
  const choose = (option) => {
    const { field, typed } = latest;
    const end = box.selectionStart;
    box.setRangeText(option.firstChild.textContent, end - typed.length, end, "end");
    box.dispatchEvent(new Event("input", { bubbles: true }));
    if (field) close();
  };

  close();
  on(box, "input", suggest);
  on(box, "click", suggest);
  on(box, "blur", close);
  on(box, "keydown", (event) => {
    if (event.isComposing) return;
    if (event.key === "ArrowDown" && list.hidden) suggest();
    else if (event.key === "ArrowDown") activate(active?.nextSibling ?? list.firstChild);
    else if (event.key === "ArrowUp") activate(active?.previousSibling ?? list.lastChild);
    else if (active && ["Enter", "Tab"].includes(event.key)) choose(active);
    else if (event.key === "Escape" && !list.hidden) close();
    else return ["Enter", "ArrowLeft", "ArrowRight", "Home", "End"].includes(event.key) && close();
    event.preventDefault();
  });
  on(list, "mousedown", (event) => {
    event.preventDefault(); // The field keeps the focus.
    const option = event.target.closest("li");
    if (option) choose(option);
  });
};
