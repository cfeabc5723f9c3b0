// Counts the jobs while you type, and removes the check when the form above it changes.

import { $, on, onAny } from "./dom.js";
import { addOptions, addOptionsToLinks, lapse } from "./preview.js";

const PAUSE_MS = 250;
const SEARCH_PASTE_MAX_CHARS = 200;
// The new values of arguments and payloads may be secrets, and must stay out of URLs.
const COUNTED_FIELDS = /^(q$|op_kind$|(?!edit_args\.set$|signal\.payload$)\w+\.)/;

const form = $("#operation");
const search = $("#q");
const which = $("#which");
const check = $("#check");
const list = $("#list");

let timer;
let asking;

const addressOf = () => {
  const asked = new URL(form.dataset.which, location.href);
  for (const [name, value] of new FormData(form)) {
    if (value && COUNTED_FIELDS.test(name)) asked.searchParams.set(name, value);
  }
  asked.searchParams.set("part", "which");
  return asked;
};

// Show only the changes that apply to the counted jobs, and the selected one.
const offer = (names) => {
  for (const radio of form.elements.op_kind) {
    radio.closest(".op-kind").hidden = !radio.checked && !names.includes(radio.value);
  }
};

const count = async () => {
  asking?.abort();
  asking = new AbortController();
  which.setAttribute("aria-busy", "true");
  try {
    const response = await fetch(addressOf(), {
      headers: { Accept: "text/html" },
      credentials: "same-origin",
      signal: asking.signal,
    });
    if (response.redirected) return location.reload();
    const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
    const part = $('[data-part="which"]', fresh);
    if (part) {
      which.replaceChildren(part);
      offer(part.dataset.offered.split(" "));
    }
    const wrong = $('[role="alert"]', which) !== null;
    if (wrong) search.setAttribute("aria-invalid", "true");
    else search.removeAttribute("aria-invalid");
    which.removeAttribute("aria-busy");
  } catch (problem) {
    if (problem.name === "AbortError") return;
    which.removeAttribute("aria-busy");
    const message = document.createElement("p");
    message.className = "problem";
    message.textContent =
      "No connection to the server. The count may be outdated. Press Count to try again.";
    which.append(message);
  }
};

const soon = () => {
  clearTimeout(timer);
  timer = setTimeout(count, PAUSE_MS);
};

const isPartOfChange = (field) => field !== search && field.form === form && field.name !== "";

on(search, "input", () => {
  lapse();
  soon();
});
on(form, "change", (event) => {
  if (!isPartOfChange(event.target)) return;
  lapse();
  soon();
});
on(form, "input", (event) => {
  if (isPartOfChange(event.target) || event.target.form === list) lapse();
});

const leadsHere = (address) => new URL(address).pathname.startsWith(form.dataset.which);
on(document, "formdata", ({ target, formData }) => {
  if (target.getAttribute("id") !== "go" && leadsHere(target.action)) addOptions(formData);
});
addOptionsToLinks("#operation a[href], #check a[href]", form.dataset.which);

// Choosing a change hides the others, except while the arrow keys move through them.
const allKinds = $("#all-kinds");
let byArrowKey = false;
on(form, "keydown", (event) => {
  if (event.target.name !== "op_kind") return;
  allKinds.checked = byArrowKey = event.key.startsWith("Arrow");
});
on(form, "change", (event) => {
  if (event.target.name !== "op_kind") return;
  allKinds.checked = byArrowKey;
  byArrowKey = false;
});

// A list is added to what the form contains now.
on(list, "formdata", ({ formData }) => {
  for (const [name, value] of new FormData(form)) formData.set(name, value);
});

// A preview without the list that was just entered would select more jobs than expected.
const hasList = () => Boolean($("#list-file").value || $("#list-values").value.trim());
on(form, "submit", (event) => {
  if (!hasList()) return;
  event.preventDefault();
  list.requestSubmit();
});
// After Back, the browser restores the list without an input event.
on(window, "pageshow", () => {
  if (hasList()) lapse();
});

// Several lines don't fit into the search, so they go to the field for lists.
on(search, "paste", (event) => {
  const text = event.clipboardData.getData("text").trim();
  const isList = text.length > SEARCH_PASTE_MAX_CHARS || text.includes("\n");
  const values = text.startsWith("id:") ? text.slice(3).replaceAll(",", "\n") : text;
  if (!isList || /(^|\s)-?[a-z]+:\S/.test(values)) return;
  event.preventDefault();
  $("#by-list").open = true;
  $("#list-values").value = values;
  lapse();
  $("#list-arg").focus();
});

// Enter in the search field counts the jobs.
on(search, "keydown", (event) => {
  if (event.key !== "Enter" || event.isComposing) return;
  event.preventDefault();
  clearTimeout(timer);
  count();
});
// Enter in other fields runs the check. By default, it would press the first button, which counts.
on(form, "keydown", (event) => {
  if (event.key !== "Enter" || event.isComposing || event.target === search) return;
  if (!event.target.matches("input, select") || event.target.form !== form) return;
  event.preventDefault();
  form.requestSubmit($('button[name="check"]', form));
});
on($("[data-count-button]", form), "click", (event) => {
  event.preventDefault();
  clearTimeout(timer);
  count();
});

// Insert a suggestion into the search field. Without scripts, the link reloads the page.
onAny("click", "[data-search]", (event, link) => {
  event.preventDefault();
  search.value = link.dataset.search;
  lapse();
  count();
  search.focus();
});

// Scroll to the result of the check, or to its errors.
const isChecked = new URLSearchParams(location.search).has("check");
if (isChecked || location.pathname.endsWith("/check") || $("#check .notice")) {
  const wrong = $('[aria-invalid="true"]');
  if (wrong) wrong.focus();
  else check?.scrollIntoView({ block: "start" });
}
