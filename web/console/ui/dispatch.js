// Finds the problems of routers that have no list: those of Qpid Dispatch.

import { plural } from "./model.js";

/** @import { Network, Problem } from "./model.js" */

const MOST_OF_A_KIND = 25;

/** @param {Network} network */
export function dispatchProblems(network) {
  const dispatch = new Set(network.routers.filter((r) => r.dispatch && !r.error).map((r) => r.id));
  /** @type {Problem[]} */
  const found = [];
  if (!dispatch.size) return found;
  /**
   * @template {{router?: string}} Row
   * @param {string} kind
   * @param {string} severity
   * @param {Row[] | undefined} rows
   * @param {(row: Row) => Partial<Problem> & {text: string}} describe
   */
  function add(kind, severity, rows, describe) {
    const own = (rows ?? []).filter((row) => dispatch.has(row.router ?? ""));
    found.push(...own.slice(0, MOST_OF_A_KIND).map((row, i) => (
      { kind, severity, router: row.router, leftOut: i ? 0 : Math.max(0, own.length - MOST_OF_A_KIND), ...describe(row) })));
  }
  add("consumer-stuck", "critical", network.clients.filter((c) => c.stuck),
    (c) => ({ text: `${c.container || c.host} has not settled ${plural(c.stuck, "message")} for over ten seconds`, client: `${c.router} ${c.id}` }));
  add("consumer-rejects", "warning", network.clients.filter((c) => c.rejected), (c) => ({ text: `${c.container || c.host} rejects nearly all messages`, client: `${c.router} ${c.id}` }));
  const full = network.queues.filter((q) => q.flowStopped);
  const explained = new Set([...full.map((q) => q.topic ?? q.name), ...(network.problems ?? []).map((p) => p.address)]);
  const blocked = network.addresses.filter((a) => a.why && !explained.has(a.name)).map((a) => ({ ...a, router: a.at.find((at) => dispatch.has(at.router))?.router }));
  add("address-unavailable", "warning", blocked, (a) => ({ text: `${a.name}: ${a.why?.text}`, address: a.name }));
  return found;
}
