// Count the selected jobs, and select a range of rows or the whole page.

import { $, $$, on, things } from "./dom.js";
import { continueSearch } from "./search.js";

const startSelection = () => {
  const form = $("[data-selection]");
  const words = $("[data-selection-words]");
  if (!words) return;
  const page = $("[data-select-page]", form);
  const boxes = $$(".pick input[name=id]", form);
  let last = null;

  const show = () => {
    const chosen = boxes.filter((box) => box.checked).length;
    words.textContent = `${things(chosen, "job")} selected.`;
    page.checked = chosen > 0 && chosen === boxes.length;
    page.disabled = !boxes.length;
    page.indeterminate = chosen > 0 && chosen < boxes.length;
    for (const label of $$("[data-target]", form)) {
      label.textContent = things(chosen, "selected job");
    }
  };

  const tick = (checked) => {
    for (const box of boxes) box.checked = checked;
  };

  boxes.forEach((box, index) => {
    on(box, "click", (event) => {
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
    tick(page.checked);
    show();
  });
  on(form, "reset", () => {
    tick(false);
    show();
    $("[data-change]", form).focus();
  });
  on(window, "pageshow", show);
  show();
};

startSelection();
continueSearch(startSelection);
