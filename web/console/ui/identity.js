// Guards the changes that name their entity by its identity. A restarted router gives the same identities to other entities.

import * as api from "./api.js";

/** Compares two JSON values, whatever the order of their keys. A missing value equals an empty text. @param {any} a @param {any} b @returns {boolean} */
function isEqual(a, b) {
  if (a instanceof Object && b instanceof Object) return Object.keys({ ...a, ...b }).every((key) => isEqual(a[key], b[key]));
  return (a ?? "") === (b ?? "");
}

/**
 * Sends a management request, unless its identity belongs to another entity than the one that the page shows.
 * @param {{router: string, type: string, identity: string, operation: string, attributes?: Record<string, unknown>}} request
 * @param {Record<string, unknown>} shown the attributes that tell the entity from others, as the page has read them
 * @param {string} refusal the error if they differ
 */
export async function changeIfSame(request, shown, refusal) {
  const { router, type, identity } = request;
  const now = await api.manage({ router, type, identity, operation: "READ" });
  if (!Object.keys(shown).every((name) => isEqual(shown[name], now[name]))) throw new Error(refusal);
  return api.manage(request);
}
