// Keeps a preview from being confirmed after the form that it belongs to has changed, and
// passes its options on to the next one.

import { $, onAny } from "./dom.js";

const go = $("#go");

// Add the options that were edited in this preview, even if it has lapsed. The server passes on
// those of earlier previews, and a default may differ in the next one.
export const addOptions = (fields) => {
  for (const name of go?.dataset.options.split(" ") ?? []) {
    const field = go.elements[name];
    if (field && field.value !== field.defaultValue) fields.set(name, field.value);
  }
  const hold = go?.elements.hold_jobs;
  if (hold && hold.checked !== hold.defaultChecked) fields.set("hold", hold.checked ? "on" : "off");
};

// Add them to the links that lead to another preview below this path.
export const addOptionsToLinks = (selector, path) => {
  onAny("click", selector, (_, link) => {
    const address = new URL(link.href);
    if (!address.pathname.startsWith(path)) return;
    addOptions(address.searchParams);
    link.href = address;
  });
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
