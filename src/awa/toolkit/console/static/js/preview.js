// Keeps a preview from being confirmed after the form that it belongs to has changed, and
// passes its options on to the next one.

import { $ } from "./dom.js";

const go = $("#go");

// Add the options that were typed into this preview, even if it has lapsed.
export const addOptions = (fields) => {
  for (const name of go?.dataset.options.split(" ") ?? []) {
    const field = go.elements[name];
    if (field && field.type !== "hidden") fields.set(name, field.value);
  }
  const hold = go?.elements.hold_jobs;
  if (hold && hold.checked !== hold.defaultChecked) fields.set("hold", hold.checked ? "on" : "off");
};

export const lapse = () => {
  const check = $("#check");
  if (!check || check.dataset.stale !== undefined || !$("#go", check)) return;
  check.dataset.stale = "";
  $("#go", check).remove();
  const message = document.createElement("p");
  message.className = "op-stale";
  message.setAttribute("role", "status");
  message.textContent = "The selection has changed. Press Preview to update the numbers.";
  $(".card-body", check).prepend(message);
};
