// Change an element in place to match a newer version, without disturbing the user.
//
// A form in use stays as it is, with its hidden fields, so it still sends what its page showed. If
// somebody has typed into it, it even outlives its subject, but can then no longer be sent.
// [data-kept] marks what updates don't contain, or what belongs to a script.

import { expireAnswer } from "./answer.js";
import { $, $$ } from "./dom.js";
import * as forms from "./forms.js";

// The user or a script sets these.
const LOCAL_ATTRIBUTES = new Set(["open", "tabindex", "data-copied", "data-sent"]);

const isElement = (node) => node instanceof Element;
const offers = (node, form) => forms.purposesIn(node).has(forms.purposeOf(form));

// The name of a row, a card or a notice, without the remarks that change.
const nameOf = (element) => {
  const name = element.matches("tr")
    ? element.firstElementChild
    : $(":scope > .card-head > h2, :scope > div > .notice-title", element);
  const copy = name?.cloneNode(true);
  for (const remark of copy ? $$(".badge, .sub, time", copy) : []) remark.remove();
  return copy?.textContent.trim();
};

// Nodes with the same key are versions of each other, in their order.
const keyOf = (node) => {
  if (!isElement(node)) return node.nodeName;
  if (node.matches("form")) return forms.purposeOf(node);
  if (node.matches("[data-live]")) return "live";
  const label = node.getAttribute("id") ?? node.dataset.part;
  return [node.nodeName, label ?? [node.classList[0], nameOf(node)]].join();
};

const pathOf = (element, top) => {
  const path = [];
  for (let at = element; at !== top; at = at.parentElement) {
    path.unshift([...at.parentElement.children].indexOf(at));
  }
  return path;
};

const atPath = (path, top) => path.reduce((at, index) => at?.children[index], top);

const isHeld = (element, fresh) => {
  if (element.matches("[data-kept], [data-selecting]")) return true;
  if (element.matches("form")) return forms.isInUse(element);
  if (element.matches(".actions, .row, td")) return forms.swapsControl(element, fresh);
  if (!element.matches("table, ul")) return false;
  if ($("[data-menu][open], .pick input:checked", element)) return true;
  return forms.swapsRow(element, (row) => atPath(pathOf(row, element), fresh), nameOf);
};

// Map each child of `fresh` to its older version, if it has one.
const pairsOf = (element, fresh) => {
  const pairs = new Map();
  const waiting = new Map();
  for (const node of element.childNodes) {
    const [form] = forms.typedForms(node);
    const other = form && [...fresh.children].find((one) => !pairs.has(one) && offers(one, form));
    if (other?.nodeName === node.nodeName) {
      pairs.set(other, node);
    } else {
      const key = keyOf(node);
      if (!waiting.has(key)) waiting.set(key, []);
      waiting.get(key).push(node);
    }
  }
  for (const other of fresh.childNodes) {
    if (!pairs.has(other)) pairs.set(other, waiting.get(keyOf(other))?.shift());
  }
  return pairs;
};

// Remove an outdated node, except for typed forms and what labels them.
const discard = (node) => {
  if (isElement(node) && node.matches("[data-kept]")) return;
  if (!forms.typedForms(node).length) node.remove();
  else if (!node.matches("form, tr, details")) [...node.childNodes].forEach(discard);
};

const mergeChildren = (element, fresh) => {
  const pairs = pairsOf(element, fresh);
  const paired = new Set(pairs.values());
  for (const node of [...element.childNodes]) if (!paired.has(node)) discard(node);
  let next = element.firstChild;
  for (const other of [...fresh.childNodes]) {
    const node = pairs.get(other) ?? other.cloneNode(true);
    // Pass what has no newer version, and text, which moves without losing any state.
    while (next && (!paired.has(next) || (isElement(node) && !isElement(next)))) {
      next = next.nextSibling;
    }
    // Moving an element would take the focus from it, so the others move around it.
    if (node === next || node.contains(document.activeElement)) next = node.nextSibling;
    else element.insertBefore(node, next);
    if (paired.has(node)) mergeNode(node, other);
  }
};

const mergeAttributes = (element, fresh) => {
  for (const name of new Set([...element.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (LOCAL_ATTRIBUTES.has(name) || value === element.getAttribute(name)) continue;
    if (value === null) element.removeAttribute(name);
    else element.setAttribute(name, value);
  }
};

const mergeNode = (node, fresh) => {
  if (node.isEqualNode(fresh)) return;
  if (!isElement(node)) {
    node.nodeValue = fresh.nodeValue;
  } else if (!isHeld(node, fresh)) {
    mergeAttributes(node, fresh);
    mergeChildren(node, fresh);
    // A field that was once edited doesn't follow its default by itself.
    if (node.matches("form")) HTMLFormElement.prototype.reset.call(node);
  }
};

export const merge = (element, fresh) => {
  const focused = document.activeElement;
  const top = focused.parentElement?.closest("[data-part]");
  const path = top && pathOf(focused, top);
  const focusedChange = forms.changeOf(focused);
  const pointedAt = forms.underPointer();
  const aim = pointedAt && { change: forms.changeOf(pointedAt) };
  expireAnswer(element, fresh);
  mergeNode(element, fresh);
  forms.blockForms(element, forms.purposesIn(fresh), aim);
  const successor = path && !focused.isConnected ? atPath(path, top) : null;
  if (forms.changeOf(successor) === focusedChange) successor?.focus({ preventScroll: true });
};
