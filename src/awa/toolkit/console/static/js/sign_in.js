// Explain an expired single sign-on.
//
// A proxy then redirects every request to the identity provider. The content security policy lets
// only links follow that redirect, so a form or an update would end without a trace.

import { $, $$, on, root } from "./dom.js";

// The server deletes this cookie when it accepts a form. See sign_in.py.
const PENDING = "awa_form_pending=1";
const PENDING_MAX_S = 600;

let hasPosted = false;

const notePost = (event) => {
  if (event.defaultPrevented) return;
  hasPosted = event.target.method === "post";
  if (!hasPosted) return;
  document.cookie = `${PENDING}; path=${root() || "/"}; max-age=${PENDING_MAX_S}; samesite=lax`;
};

// A sign-on can also expire between a change and the request for the page with its result.
const outcome = () =>
  hasPosted && !document.cookie.split("; ").includes(PENDING)
    ? "Your change was accepted before that, so don't repeat it."
    : "Nothing was changed.";

const show = (...sentences) => {
  const bar = $("[data-expired]");
  const link = document.createElement("a");
  link.href = bar.dataset.expired || location.href.split("#")[0];
  link.textContent = "Sign in again";
  $("span", bar).replaceChildren(["Your sign-in has expired.", ...sentences, ""].join(" "), link);
  bar.setAttribute("role", "alert");
  bar.hidden = false;
  return link;
};

const onViolation = ({ blockedURI, effectiveDirective }) => {
  // For a blocked redirect, browsers report the address that was requested first.
  if (!blockedURI.startsWith(`${location.origin}/`)) return;
  if (effectiveDirective === "form-action") {
    for (const form of $$("form[data-sent]")) delete form.dataset.sent;
    show(outcome()).focus();
  } else if (effectiveDirective === "connect-src" && !hasExpired()) {
    show();
  }
};

export const hasExpired = () => !$("[data-expired]").hidden;

// The user may have signed in again in another tab.
export const clearExpired = () => {
  $("[data-expired]").hidden = true;
};

export const startSignIn = () => {
  if (!$("[data-expired]")) return;
  // Browsers can't go back to the answer to a form, so it gets the address of a page that loads.
  const address = $("[data-expired]").dataset.expired;
  if (address) history.replaceState(null, "", address + location.hash);
  on(document, "submit", notePost);
  on(document, "securitypolicyviolation", onViolation);
};
