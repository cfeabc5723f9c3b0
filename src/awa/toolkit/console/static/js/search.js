// Continue a search that stopped at its time limit, step by step, until its page is full.
//
// The response to a step is the new progress, or the whole page if that has changed. Stopping
// aborts the request, which cancels its query.

import { $, $$, onAny, say } from "./dom.js";

const TOGGLE = "[data-search-toggle]";
const PROGRESS = "[data-next-step]";
const ROW_BOX = ".pick input[name=id]";

let running = null;

const show = (status) => {
  $(TOGGLE).textContent = running ? "Stop searching" : "Continue searching";
  $("[data-search-status]").textContent = status;
};

const stop = (status) => {
  if (!running) return;
  running.abort();
  running = null;
  show(status);
};

const nextStep = async (signal) => {
  const url = new URL(location.href);
  url.searchParams.set("part", $(PROGRESS).dataset.nextStep);
  const response = await fetch(url, { headers: { Accept: "text/html" }, signal });
  if (response.redirected) throw new Error("Your session has ended. Reload the page.");
  const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
  if (!response.ok) throw new Error($("h1", fresh)?.textContent ?? `Status ${response.status}`);
  return fresh;
};

// Replace everything but the search box, in which somebody may be typing.
const replacePage = (fresh) => {
  const [main, head] = [$("main"), $(".jobs-head")];
  const hadFocus = main.contains(document.activeElement) && !head.contains(document.activeElement);
  const selected = new Set($$(`${ROW_BOX}:checked`).map((box) => box.value));
  for (const box of $$(ROW_BOX, fresh)) box.checked = selected.has(box.value);
  const parts = [...$("main", fresh).children];
  const at = parts.indexOf($(".jobs-head", fresh));
  for (const part of [...main.children]) if (part !== head) part.remove();
  head.before(...parts.slice(0, at));
  head.after(...parts.slice(at + 1));
  if (hadFocus) ($(TOGGLE) ?? main).focus({ preventScroll: true });
};

const search = async (onNewPage) => {
  running = new AbortController();
  const { signal } = running;
  try {
    while ($(PROGRESS)) {
      show("Searching…");
      const fresh = await nextStep(signal);
      if ($(".jobs-head", fresh)) {
        replacePage(fresh);
        onNewPage();
      } else {
        $(PROGRESS).replaceWith($(PROGRESS, fresh));
      }
    }
    running = null;
    say(`The search has ended. ${$(".lede").textContent}`);
  } catch (error) {
    if (!signal.aborted) stop(`Stopped by an error: ${error.message}`);
  }
};

export const continueSearch = (onNewPage) => {
  if (!$(PROGRESS)) return;
  onAny("click", TOGGLE, () => (running ? stop("Stopped.") : search(onNewPage)));
  // Nothing may move while jobs are selected.
  onAny("click", ".pick input, [data-select-all], .selection summary", () => stop("Stopped."));
  search(onNewPage);
};
