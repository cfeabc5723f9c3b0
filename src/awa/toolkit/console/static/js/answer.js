// The answer to a form: its result, or why it was refused and what was typed.
//
// Updates don't repeat it, so it is kept until one of them changes the page's settings: its forms,
// their stored values, or a [data-setting]. A confirmation then disappears. A warning or an error
// may not have been read yet, so it stays and says that it is older than the page.

import { $, $$ } from "./dom.js";
import { CONTEXT, FIELDS, purposeOf } from "./forms.js";

// An operation may end at once, but the confirmation of its start has to be readable.
const READ_MS = 4000;

const firstSettings = new WeakMap();
let notices = [];

const storedValues = (form) =>
  $$(`:is(input, textarea, option[selected]):not(${CONTEXT})`, form).map((field) => [
    field.defaultValue ?? field.value,
    field.defaultChecked,
  ]);

const settingsOf = (element) => {
  const forms = $$("form[method=post]", element).map((one) => [purposeOf(one), storedValues(one)]);
  const others = $$("[data-setting]", element).map((one) => one.dataset.setting);
  return new Set([...forms, ...others].map((setting) => JSON.stringify(setting)));
};

const markAsEarlier = (notice) => {
  const note = document.createElement("p");
  note.textContent = "The page has changed since this message.";
  notice.classList.add("earlier");
  $(":scope > div", notice).append(note);
};

// Call this before `fresh` is merged into `element`.
export const expireAnswer = (element, fresh) => {
  if (!notices.length) return;
  const settings = settingsOf(fresh);
  // A refused form has the input in place of the stored values.
  const isRefilled = $("form:is([data-refused], [data-kept])", element);
  const first = firstSettings.get(element) ?? (isRefilled ? settings : settingsOf(element));
  firstSettings.set(element, first);
  const hasNew = [...settings].some((setting) => !first.has(setting));
  if (!hasNew && (settings.size === first.size || performance.now() < READ_MS)) return;
  for (const notice of notices) {
    if (notice.matches(".ok")) notice.remove();
    else markAsEarlier(notice);
  }
  notices = [];
};

export const keepAnswer = () => {
  const action = $("main[data-answer]")?.dataset.answer;
  const refusal = action ? "main .notice.error" : "main > [data-address] > .notice";
  notices = $$(`main > .notice[role=status], ${refusal}`);
  for (const notice of notices) notice.dataset.kept = "";
  // The address is the form's action, but the page's other forms have to name the page.
  const address = $("main > [data-address]")?.dataset.address;
  if (address) history.replaceState(null, "", address);
  for (const form of action ? $$("main form[method=post]") : []) {
    const wasSent = form.getAttribute("action").split("?")[0] === action;
    const isFilled = $$(FIELDS, form).some((field) => field.value);
    if ($("[aria-invalid]", form) || (wasSent && isFilled)) form.dataset.refused = "";
  }
};
