// Live updates, drafts, keyboard shortcuts and the theme switch. Every page also works without this script.
"use strict";

const THEME = "acemq-theme";
const REQUEST_TIMEOUT = 60_000;
const root = document.documentElement;

// Set before the first paint, so that the other theme does not flash.
root.dataset.theme = localStorage.getItem(THEME) ?? "";

/** @returns {void} */
function switchTheme() {
  const isDark = root.dataset.theme
    ? root.dataset.theme === "dark"
    : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem(THEME, root.dataset.theme);
}

/**
 * @param {ParentNode} page
 * @returns {(HTMLInputElement | HTMLTextAreaElement)[]}
 */
function textFields(page) {
  const fields = [...page.querySelectorAll("textarea, input:not([type=hidden], [type=checkbox])")];
  return fields.filter((field) => field instanceof HTMLInputElement || field instanceof HTMLTextAreaElement);
}

/**
 * A reason or an edited body stays in this tab until its action is done, so it outlasts the console.
 * @param {Event} event
 * @returns {void}
 */
function saveDraft({ target }) {
  const field = textFields(document).find((field) => field === target);
  if (!field?.dataset.draft) return;
  // If the storage is full, an older text must not stay.
  sessionStorage.removeItem(field.dataset.draft);
  sessionStorage.setItem(field.dataset.draft, field.value);
  markDraft(field);
}

/**
 * @param {HTMLInputElement | HTMLTextAreaElement} field
 * @returns {void}
 */
function markDraft(field) {
  field.form?.querySelector(".draft")?.removeAttribute("hidden");
}

/**
 * @param {Event} event
 * @returns {void}
 */
function dropDraft({ target }) {
  if (target instanceof HTMLElement && target.dataset.drops) sessionStorage.removeItem(target.dataset.drops);
}

/** @returns {void} */
function restoreDrafts() {
  const sent = document.querySelector("[data-sent]")?.getAttribute("data-sent");
  if (sent) sessionStorage.removeItem(sent);
  for (const field of textFields(document)) {
    const text = field.dataset.draft ? sessionStorage.getItem(field.dataset.draft) : null;
    if (text === null) continue;
    if (text !== field.value) field.value = text;
    markDraft(field);
  }
}

/**
 * A browser cannot return to the answer to a POST, so its history gets the page of the form instead.
 * @returns {void}
 */
function forgetPost() {
  const isPosted = document.querySelector("main[data-posted]");
  if (isPosted && document.referrer.startsWith(`${location.origin}/`)) history.replaceState(null, "", document.referrer);
}

/**
 * Whether the fresh page lacks a field in which the operator has typed.
 * @param {Element} current
 * @param {Element} fresh
 * @returns {boolean}
 */
function losesText(current, fresh) {
  const names = textFields(fresh).map((field) => field.name);
  const typed = textFields(current).filter((field) => field.value !== (field.dataset.draft ? "" : field.defaultValue));
  return typed.some((field) => !names.includes(field.name));
}

/**
 * Shows a page that was loaded again. An error page never replaces typed text: a notice reports it.
 * @param {Element} main
 * @param {Element} fresh
 * @param {number} status
 * @returns {void}
 */
function show(main, fresh, status) {
  const notice = document.getElementById("kept");
  const reason = notice?.querySelector("strong");
  if (!notice || !reason) return;
  notice.hidden = status < 400 || !losesText(main, fresh);
  if (notice.hidden) {
    update(main, document.importNode(fresh, true));
    restoreDrafts();
  } else {
    reason.textContent = fresh.querySelector("[role=alert] strong")?.textContent ?? "Reload to sign in again.";
  }
}

/**
 * Changes only what differs, which keeps the focus, the selection and typed text.
 * @param {Element} current
 * @param {Element} fresh
 * @returns {void}
 */
function update(current, fresh) {
  for (const name of current.getAttributeNames()) {
    if (name !== "open" && !fresh.hasAttribute(name)) current.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (current.getAttribute(name) !== value) current.setAttribute(name, value);
  }
  const [before, after] = [[...current.childNodes], [...fresh.childNodes]];
  before.slice(after.length).forEach((node) => node.remove());
  after.forEach((node, at) => {
    const old = before[at];
    if (!old) current.append(node);
    else if (old.isEqualNode(node)) return;
    else if (old instanceof Element && node instanceof Element && isSame(old, node)) update(old, node);
    else old.replaceWith(node);
  });
}

/**
 * A form with another target is replaced, and so is the row of another message. A focused button or a
 * ticked box then never changes its meaning.
 * @param {Element} old
 * @param {Element} fresh
 * @returns {boolean}
 */
function isSame(old, fresh) {
  const isKept = ["action", "data-id"].every((name) => old.getAttribute(name) === fresh.getAttribute(name));
  return old.tagName === fresh.tagName && isKept;
}

/**
 * Loads the page again after the time that the server asks for.
 * @returns {void}
 */
function keepFresh() {
  const main = document.querySelector("main");
  const offline = document.getElementById("offline");
  const delay = Number(main?.dataset.refresh);
  if (!main || !offline || !delay) return;
  setTimeout(() => {
    if (document.hidden) return keepFresh();
    // Unlike fetch with DOMParser, this needs no exception from the Trusted Types policy.
    const request = new XMLHttpRequest();
    request.open("GET", location.href);
    request.responseType = "document";
    request.timeout = REQUEST_TIMEOUT;
    request.onloadend = () => {
      const fresh = request.responseXML?.querySelector("main");
      offline.hidden = Boolean(fresh);
      if (fresh) show(main, fresh, request.status);
      keepFresh();
    };
    request.send();
  }, delay);
}

/**
 * @param {KeyboardEvent} event
 * @returns {void}
 */
function onKey(event) {
  const { key, target } = event;
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  if (target instanceof HTMLTextAreaElement || (target instanceof HTMLInputElement && target.type !== "checkbox")) {
    if (key === "Escape") target.blur();
    return;
  }
  const current = target instanceof Element ? target.closest("tr") : null;
  if (key === "x") return current?.querySelector("input")?.click();
  const rows = [...document.querySelectorAll("[data-row]")];
  const step = key === "j" ? 1 : key === "k" ? -1 : 0;
  const element = step
    ? rows[Math.max(0, rows.findIndex((row) => row === target || current?.contains(row)) + step)]
    : document.querySelector(`[data-key="${CSS.escape(key)}"]`);
  if (!(element instanceof HTMLElement)) return;
  event.preventDefault();
  if (step || element instanceof HTMLInputElement) element.focus();
  else element.click();
}

/**
 * The box in the heading ticks every row of the page.
 * @param {Event} event
 * @returns {void}
 */
function onChange({ target }) {
  if (!(target instanceof HTMLInputElement) || target.id !== "tick-all") return;
  for (const box of document.querySelectorAll("tbody .tick input")) {
    if (box instanceof HTMLInputElement) box.checked = target.checked;
  }
}

addEventListener("change", onChange);
addEventListener("click", dropDraft);
addEventListener("input", saveDraft);
addEventListener("keydown", onKey);
addEventListener("DOMContentLoaded", () => {
  document.getElementById("theme")?.addEventListener("click", switchTheme);
  forgetPost();
  restoreDrafts();
  keepFresh();
});
