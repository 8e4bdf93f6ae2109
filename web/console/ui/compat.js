// Finds the problems of routers that have no list: releases up to 0.3.0, and Qpid Dispatch.

import { clusterHealth, stateHealth } from "./health.js";
import { placeOf, plural } from "./model.js";

/** @import { Network, Problem } from "./model.js" */

const MOST_OF_A_KIND = 25;

/** @param {Network} network */
export function olderProblems(network) {
  const older = new Set(network.routers.filter((r) => r.older && !r.error).map((r) => r.id));
  /** @type {Problem[]} */
  const found = [];
  if (!older.size) return found;
  /**
   * @template {{router?: string}} Row
   * @param {string} kind
   * @param {string} severity
   * @param {Row[] | undefined} rows
   * @param {(row: Row) => Partial<Problem> & {text: string}} describe
   */
  function add(kind, severity, rows, describe) {
    const own = (rows ?? []).filter((row) => older.has(row.router ?? ""));
    found.push(...own.slice(0, MOST_OF_A_KIND).map((row, i) => (
      { kind, severity, router: row.router, leftOut: i ? 0 : Math.max(0, own.length - MOST_OF_A_KIND), ...describe(row) })));
  }
  const report = "--cluster";
  const listed = new Set((network.problems ?? []).filter((p) => p.report === report).map((p) => p.router));
  const clusters = network.clusters?.filter((c) => !c.members.some((m) => listed.has(m.router)))
    .map((c) => ({ ...clusterHealth(c), router: c.members.find((m) => older.has(m.router))?.router }));
  add("no-leader", "critical", clusters?.filter((c) => c.state === "bad"), ({ text }) => ({ text, report }));
  add("member-down", "warning", clusters?.filter((c) => c.state === "busy"), ({ text }) => ({ text, report }));
  add("store-failed", "critical", network.brokers?.filter((b) => stateHealth(b).state === "bad"),
    (b) => ({ text: `The store of ${placeOf({ router: b.router, broker: b.name })} is ${b.state}${b.error ? `: ${b.error}` : ""}`, report }));
  const led = network.replication?.filter((r) => !network.brokers?.some((b) => b.router === r.router && b.name === r.broker && b.state === "following"));
  add("bridge-down", "warning", led?.filter((r) => stateHealth(r).state !== "good"), (r) => ({ text: `Replication ${r.kind} ${r.name}: ${r.reason || r.state}`, report }));
  const full = network.queues.filter((q) => q.flowStopped);
  add("queue-full", "warning", full, (q) => ({ text: `Queue ${q.name} is nearly full, so its senders are blocked`, subject: `${q.broker}/${q.name}` }));
  add("consumer-stuck", "critical", network.clients.filter((c) => c.stuck),
    (c) => ({ text: `${c.container || c.host} has not settled ${plural(c.stuck, "message")} for over ten seconds`, client: `${c.router} ${c.id}` }));
  add("consumer-rejects", "warning", network.clients.filter((c) => c.rejected), (c) => ({ text: `${c.container || c.host} rejects nearly all messages`, client: `${c.router} ${c.id}` }));
  add("rate-limit", "warning", network.clients.filter((c) => c.slowedBy), (c) => ({ text: `${c.container || c.host} is slowed by ${c.slowedBy}`, client: `${c.router} ${c.id}` }));
  const explained = new Set([...full.map((q) => q.topic ?? q.name), ...(network.problems ?? []).map((p) => p.address)]);
  const blocked = network.addresses.filter((a) => a.why && !explained.has(a.name)).map((a) => ({ ...a, router: a.at.find((at) => older.has(at.router))?.router }));
  add("address-unavailable", "warning", blocked, (a) => ({ text: `${a.name}: ${a.why?.text}`, address: a.name }));
  add("connection-failed", "info", network.failures.filter((f) => network.time * 1000 - Date.parse(f.time) < 300_000), (f) => ({ text: `${f.what}: ${f.reason}`, report: "--failures" }));
  return found;
}
