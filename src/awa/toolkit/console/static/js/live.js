// Update a page automatically.
//
//   <div data-live="URL of the update" data-live-events="URL of the events" data-live-every="3">
//
// An update is the whole page, whose <main> is merged into the open one, or only some elements with
// [data-part]. Each event fetches one, at most once per second. Without events (buffering proxies,
// too many streams) it polls every few seconds. [data-live-done] marks a subject that has ended.
// Its page is still polled, because a colleague may retry or undo it, but a section with updates of
// its own stops. Updates pause in a hidden tab, except with [data-live-background], where the title
// of the tab reports the end. While updates fail, the page's header says so.

import { keepAnswer } from "./answer.js";
import { $, $$, onAny } from "./dom.js";
import { typedForms } from "./forms.js";
import { merge } from "./merge.js";
import { clearExpired, hasExpired } from "./sign_in.js";
import { clearStale, reportStale } from "./stale.js";

const GAP_MS = 1000;
const RETRY_EVENTS_MS = 30_000;
const AWAY_AFTER_FAILURES = 2;
// A stream is also silent while the server hangs or the database is down, so silence is checked.
const SILENCE_MAX_MS = 10_000;
const ENDED_EVERY_MS = 5000;
const SLOW_RESPONSE_MS = 10_000;
const RESPONSE_TIMEOUT_MS = 60_000;

const listeners = new Set();
export const onSwap = (listener) => listeners.add(listener);

// Keep the parameters of the open page, such as its order, so that updates show the same view.
const updateUrl = (place) => {
  const url = new URL(place.dataset.live, location.href);
  if (url.pathname !== location.pathname) return url;
  for (const [name, value] of new URLSearchParams(location.search)) {
    if (!url.searchParams.has(name)) url.searchParams.set(name, value);
  }
  return url;
};

// A response that is no update.
class Refusal extends Error {}

const problemOf = (error) => {
  if (error instanceof Refusal) return error.message;
  return hasExpired() ? "Updates need a new sign-in." : "No connection to the server.";
};

class Live {
  constructor(place) {
    this.place = place;
    this.url = updateUrl(place);
    this.enclosing = place.parentElement.closest("[data-live]");
    this.events = place.dataset.liveEvents;
    this.everyMs = 1000 * Number(place.dataset.liveEvery || 3);
    this.mode = "polling";
    this.failures = 0;
    this.lastAt = 0;
    this.updatedAt = new Date();
    document.addEventListener("visibilitychange", () =>
      this.resting ? this.rest() : this.begin({ stale: true }),
    );
    // Parts with their own, slower updates catch up when the enclosing ones end.
    this.enclosing?.addEventListener("live-done", () => {
      if (this.busy) this.again = true;
      else this.refresh();
    });
    // A blocked form may be holding back its successor.
    for (const type of ["pointerout", "focusout"]) {
      onAny(type, "form:has([aria-disabled=true])", () => this.soon());
    }
    this.begin();
  }

  get done() {
    return Boolean($("[data-live-done]", this.place));
  }

  get resting() {
    if (this.done && this.enclosing) return true;
    return document.hidden && !$("[data-live-background]", this.place);
  }

  begin({ stale = this.lastAt > 0 } = {}) {
    if (this.resting) return;
    this.rest();
    if (stale) this.soon();
    // Browsers allow few connections to a server, so hidden tabs don't keep one.
    if (this.events && window.EventSource && !document.hidden && !this.done) this.listen();
    else this.switchTo("polling");
  }

  rest() {
    this.source?.close();
    clearTimeout(this.timer);
    clearTimeout(this.pollTimer);
    clearTimeout(this.listenTimer);
    this.timer = this.pollTimer = undefined;
  }

  listen() {
    const source = (this.source = new EventSource(this.events));
    this.poll(); // the stream may never open
    source.onopen = () => this.switchTo("live");
    for (const type of ["message", "overview", "progress", "transition", "done", "gone"]) {
      source.addEventListener(type, () => this.soon());
    }
    source.onerror = () => {
      source.close();
      this.switchTo("polling");
      this.listenTimer = setTimeout(() => this.begin(), RETRY_EVENTS_MS);
    };
  }

  switchTo(mode) {
    this.mode = mode;
    this.show();
    this.poll();
  }

  // Plan the next update, in case no event asks for one earlier.
  poll() {
    clearTimeout(this.pollTimer);
    if (this.resting) return;
    const expectsEvents = this.mode === "live" && !this.failures;
    const everyMs = this.done ? ENDED_EVERY_MS : this.everyMs;
    const wait = expectsEvents ? SILENCE_MAX_MS : everyMs;
    this.pollTimer = setTimeout(() => this.refresh(), wait);
  }

  soon() {
    if (this.timer) return;
    const wait = Math.max(0, this.lastAt + GAP_MS - Date.now());
    this.timer = setTimeout(() => {
      this.timer = undefined;
      // The response to a running request may be older than the event.
      if (this.busy) this.again = true;
      else this.refresh();
    }, wait);
  }

  async refresh() {
    if (this.busy || this.resting) return;
    this.busy = true;
    this.lastAt = Date.now();
    try {
      this.swap(await this.fetchParts());
      if (this.failures) clearExpired();
      this.failures = 0;
      this.updatedAt = new Date();
      this.setProblem(null);
    } catch (error) {
      this.failures += 1;
      if (this.failures >= AWAY_AFTER_FAILURES) this.setProblem(problemOf(error));
    } finally {
      this.busy = false;
    }
    this.poll();
    if (this.again) {
      this.again = false;
      await this.refresh();
    }
  }

  async fetchParts() {
    const warn = () => this.setProblem("The server isn't responding.");
    const slowTimer = setTimeout(warn, SLOW_RESPONSE_MS);
    const answer = await fetch(this.url, {
      headers: { Accept: "text/html" },
      credentials: "same-origin",
      signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS),
    }).finally(() => clearTimeout(slowTimer));
    const fresh = new DOMParser().parseFromString(await answer.text(), "text/html");
    if (answer.redirected && !$("[data-live], [data-part]", fresh)) {
      // The session has ended. Reloading shows the login, but would lose what has been typed.
      if (!typedForms(document.body).length) location.reload();
      throw new Refusal("Updates need a new sign-in.");
    }
    if (answer.status === 404) throw new Refusal("What it shows no longer exists.");
    if (!answer.ok) throw new Refusal(`The server responded with status ${answer.status}.`);
    return fresh;
  }

  setProblem(problem) {
    this.problem = problem;
    if (problem) reportStale(this, problem, this.updatedAt);
    else clearStale(this);
    this.show();
  }

  swap(fresh) {
    if (fresh.title) document.title = fresh.title;
    const wasDone = this.done;
    const main = $("main", fresh);
    for (const part of main ? [$("main")] : $$("[data-part]", this.place)) {
      const other = main ?? $(`[data-part="${CSS.escape(part.dataset.part)}"]`, fresh);
      if (!other) continue;
      merge(part, other);
      for (const listener of listeners) listener(part);
    }
    if (this.done && !wasDone) {
      this.mode = "polling";
      this.rest();
      this.place.dispatchEvent(new Event("live-done"));
    }
  }

  get state() {
    if (this.problem) return "away";
    return this.done ? "done" : this.mode;
  }

  show() {
    const { state } = this;
    this.place.dataset.liveState = state;
    const words = {
      live: "Live",
      polling: `Refreshed every ${this.everyMs / 1000} s`,
      away: "Not updating",
      done: "",
    };
    const note = $("[data-live-words]", this.place);
    if (note && note.textContent !== words[state]) note.textContent = words[state];
  }
}

export const startLive = () => {
  keepAnswer();
  for (const place of $$("[data-live]")) new Live(place);
};
