// Select some jobs, the whole page, or all matches.

import { $, $$, number, on, things } from "./dom.js";
import { continueSearch } from "./search.js";

const startSelection = () => {
  const form = $("[data-selection]");
  if (!form) return;
  const words = $("[data-selection-words]", form);
  const page = $("[data-select-page]", form);
  const all = $("[data-select-all]", form);
  const none = $("[data-select-none]", form);
  const change = $("[data-change]", form);
  const bar = $(".selection", form);
  const boxes = $$(".pick input[name=id]", form);
  const allWords = form.dataset.all;
  const isOnePage = form.dataset.onePage === "yes";
  let everything = false;
  let last = null;

  const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

  // The jobs that the buttons act on.
  const target = (chosen, matches = form.dataset.matches) =>
    everything || !chosen ? matches : things(chosen, "selected job");

  const sentence = (chosen) => {
    if (everything) return `${capital(allWords)} are selected, on all pages.`;
    if (!chosen) return "No jobs selected.";
    if (chosen === boxes.length && boxes.length > 1) {
      return `All ${number(chosen)} jobs on this page are selected.`;
    }
    return `${things(chosen, "job")} selected.`;
  };

  const show = () => {
    const chosen = boxes.filter((box) => box.checked).length;
    words.textContent = sentence(chosen);
    page.checked = chosen > 0 && chosen === boxes.length;
    page.disabled = !boxes.length;
    page.indeterminate = chosen > 0 && chosen < boxes.length;
    all.hidden = everything || isOnePage;
    all.textContent = `Select ${allWords}`;
    none.hidden = !chosen && !everything;
    bar.toggleAttribute("data-some", chosen > 0 || everything);
    for (const scope of $$("[data-scope]", form)) scope.disabled = chosen > 0 && !everything;
    for (const label of $$("[data-target]", form)) {
      label.textContent = target(chosen, label.dataset.target);
    }
    if (change) {
      change.textContent = `Change ${chosen || everything ? target(chosen) : "selected jobs"}…`;
      change.value = everything ? "all" : "rows";
      change.disabled = !chosen && !everything;
    }
  };

  const tick = (checked) => {
    for (const box of boxes) box.checked = checked;
  };

  words.setAttribute("role", "status");
  boxes.forEach((box, index) => {
    on(box, "click", (event) => {
      everything = false;
      // Shift selects all rows since the last click.
      if (event.shiftKey && last !== null) {
        const [from, to] = [last, index].sort((a, b) => a - b);
        for (const between of boxes.slice(from, to + 1)) between.checked = box.checked;
      }
      last = index;
      show();
    });
  });
  on(page, "change", () => {
    everything = false;
    tick(page.checked);
    show();
  });
  on(all, "click", () => {
    everything = true;
    tick(true);
    show();
    change?.focus();
  });
  on(none, "click", () => {
    everything = false;
    tick(false);
    show();
    page.focus();
  });
  on(window, "pageshow", show);
  show();
};

startSelection();
continueSearch(startSelection);
