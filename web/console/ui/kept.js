// The state that survives a reload but does not belong in a link, such as drafts and scroll positions. It lasts as long as the browser's tab.

import { announce, useRedrawOn } from "./redraw.js";

/** The values that were read or written since the page was loaded. @type {Map<string, unknown>} */
const values = new Map();

/** @param {string} key @returns {any} */
export function recall(key) {
  if (!values.has(key)) values.set(key, JSON.parse(sessionStorage.getItem(key) ?? "null"));
  return values.get(key);
}

/** @param {string} key @param {unknown} value null forgets the key */
export function keep(key, value) {
  values.set(key, value);
  sessionStorage.removeItem(key);
  try {
    if (value != null) sessionStorage.setItem(key, JSON.stringify(value));
  } catch {
    // The storage is full, so the value lasts only until a reload.
  }
  announce("kept " + key);
}

/**
 * Forgets everything if the user has changed or any tab has logged out, so that no user sees another's drafts.
 * @param {string | null} logout identifies the browser's latest logout
 * @param {string} [user] absent while nobody is logged in: a user whose session has expired may return to the drafts
 */
export function keepFor(logout, user = recall("user")) {
  if (recall("user") === user && recall("logout") === logout) return;
  values.clear();
  sessionStorage.clear();
  keep("user", user);
  keep("logout", logout);
}

/**
 * Like useState, for a value that is kept under a key. Setting null returns to the initial value.
 * @template T
 * @param {string} key
 * @param {T} initial
 * @returns {[T, (next: T | null | ((current: T) => T)) => void]}
 */
export function useKept(key, initial) {
  useRedrawOn("kept " + key);
  return [recall(key) ?? initial, (next) => keep(key, next instanceof Function ? next(recall(key) ?? initial) : next)];
}
