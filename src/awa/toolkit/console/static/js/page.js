// Behaviour of all pages.

import { startCharts } from "./charts.js";
import { startCopying } from "./copy.js";
import { $, $$, on } from "./dom.js";
import { startForms } from "./forms.js";
import { onSwap, startLive } from "./live.js";
import { startSignIn } from "./sign_in.js";
import { startSuggestions } from "./suggestions.js";
import { startTheme } from "./theme.js";
import { startTimes } from "./times.js";

// Close menus with Escape or a click elsewhere.
const startMenus = () => {
  const close = (menu) => menu.removeAttribute("open");
  on(document, "click", (event) => {
    for (const menu of $$("[data-menu][open]")) if (!menu.contains(event.target)) close(menu);
  });
  on(document, "keydown", (event) => {
    if (event.key !== "Escape") return;
    for (const menu of $$("[data-menu][open]")) {
      close(menu);
      $("summary", menu)?.focus();
    }
  });
};

// "/" focuses the search field.
const startSearchKey = () => {
  const box = $("[data-search]");
  if (!box) return;
  on(document, "keydown", (event) => {
    if (event.key !== "/" || event.metaKey || event.ctrlKey || event.altKey) return;
    if (event.target.matches("input, textarea, select, [contenteditable]")) return;
    event.preventDefault();
    box.focus();
    box.select();
  });
};

// Only scrollable tables need to be focusable.
const startTables = () => {
  const look = (wrap) => {
    if (wrap.scrollWidth > wrap.clientWidth + 1) wrap.tabIndex = 0;
    else wrap.removeAttribute("tabindex");
  };
  const sizes = new ResizeObserver((entries) => entries.forEach((entry) => look(entry.target)));
  const watch = (root) => $$(".table-wrap", root).forEach((wrap) => sizes.observe(wrap));
  watch(document);
  onSwap(watch);
};

// On a phone, the current page and tab may be outside of their scrolling rows.
for (const link of $$(".nav [aria-current], .tabs [aria-current]")) {
  const [tab, row] = [link, link.parentElement].map((element) => element.getBoundingClientRect());
  link.parentElement.scrollLeft += tab.left - row.left - (row.width - tab.width) / 2;
}

startTables();
startTheme();
startTimes();
startCopying();
startMenus();
startSearchKey();
startSuggestions();
startForms();
startSignIn();
startCharts();
startLive();
