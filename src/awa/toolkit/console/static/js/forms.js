// What a form does, whether somebody uses it, and whether it can still be sent.
//
// An update never puts another action under the pointer or the focus. The old button stays there,
// blocked if it no longer applies. A button that the layout moves under the pointer in place of
// another control is blocked until the pointer leaves it.

import { $, $$, on, onAny, within } from "./dom.js";

export const FIELDS = "input:not([type=hidden]), select, textarea";
// These fields say who sends a form, and from where.
export const CONTEXT = "[name=csrf_token], [name=form_page]";
const SUBJECT = `input[type=hidden]:not(${CONTEXT}, [name^='shown.'])`;
const SUBMIT = "button:not([type=button])";
const AIMED = ":is(form, .button):is(:hover, :focus-within)";
const OUTDATED = "This form no longer applies.";
const ARRIVED = "This button has just moved here. To use it, point at it again.";

let pointer = null;
let arrived = null;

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
export const typedForms = (node) => within("form", node).filter(isTyped);
export const isInUse = (form) => isTyped(form) || Boolean($(`:focus, ${SUBMIT}:hover`, form));

const isChange = (form) => form.matches("[method=post]");
const subjectOf = (form) => JSON.stringify($$(SUBJECT, form).map((field) => field.value));

// What a form does, and to what. The query of its action, like the hidden fields of a search, only
// keeps the view, which an update may spell differently.
export const purposeOf = (form) => {
  const [path] = (form.getAttribute("action") ?? "").split("?");
  return JSON.stringify([path, isChange(form) && subjectOf(form)]);
};

export const purposesIn = (node) => new Set(within("form", node).map(purposeOf));

// The change that a control sends, if any.
export const changeOf = (control) => {
  const form = control?.closest("form");
  return form && isChange(form) ? purposeOf(form) + (control.closest("button")?.value ?? "") : null;
};

// Whether an update would put another change in the place of a control that the user aims at.
export const swapsControl = (group, fresh) =>
  [...group.children].some((control, index) => {
    const [now, next] = [control, fresh.children[index]].map(changeOf);
    return control.matches(AIMED) && now !== next && Boolean(now || next);
  });

// Whether it would put another row there. `counterpart` finds what is then in an element's place.
export const swapsRow = (table, counterpart, nameOf) =>
  $$(`tr form${AIMED}`, table).some((form) => {
    const row = counterpart(form.closest("tr"));
    if (!row || nameOf(row) !== nameOf(form.closest("tr"))) return true;
    return !$$("form", row).some((other) => subjectOf(other) === subjectOf(form));
  });

export const underPointer = () =>
  pointer && document.elementFromPoint(...pointer)?.closest("a, button, summary, input");

// Unlike a disabled button, a blocked one keeps the focus.
const setBlocked = (button, reason) => {
  if (!reason && !button.ariaDisabled) return;
  button.ariaDisabled = reason ? "true" : null;
  button.title = reason ?? "";
};

const setNote = (form, isShown) => {
  if (isShown === Boolean($("[data-outdated]", form))) return;
  if (!isShown) {
    $("[data-outdated]", form).remove();
    return;
  }
  const note = document.createElement("p");
  note.className = "why-not";
  note.dataset.outdated = "";
  note.setAttribute("role", "status");
  note.textContent = OUTDATED;
  ($(".card-body", form) ?? form).append(note);
};

// Call this after an update, with the forms that it offers and the change that was pointed at.
export const blockForms = (element, offered, aim) => {
  for (const form of within("form", element)) {
    const isOutdated = !offered.has(purposeOf(form));
    setNote(form, isOutdated && isTyped(form));
    for (const button of $$(SUBMIT, form)) setBlocked(button, isOutdated ? OUTDATED : null);
  }
  const button = underPointer();
  if (!button?.matches(SUBMIT) || !changeOf(button) || button.ariaDisabled) return;
  if (button === arrived || (aim && aim.change !== changeOf(button))) {
    setBlocked((arrived = button), ARRIVED);
  }
};

export const startForms = () => {
  for (const type of ["pointerover", "pointermove"]) {
    on(document, type, ({ clientX, clientY }) => {
      pointer = [clientX, clientY];
      if (!arrived || arrived === underPointer()) return;
      if (arrived.title === ARRIVED) setBlocked(arrived, null);
      arrived = null;
    });
  }
  onAny("click", `${SUBMIT}[aria-disabled=true]`, (event) => event.preventDefault());
  // Don't send a form twice.
  on(document, "submit", (event) => {
    if (event.defaultPrevented || event.target.method !== "post") return;
    if (event.target.dataset.sent !== undefined) event.preventDefault();
    event.target.dataset.sent = "";
  });
  on(window, "pageshow", () => {
    for (const form of $$("form[data-sent]")) delete form.dataset.sent;
  });
};
