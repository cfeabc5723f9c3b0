// Keeps a preview from being confirmed after the form that it belongs to has changed.

import { $ } from "./dom.js";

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
