// Judges queues, clusters, brokers and replication, for their pages and for the list of problems.

import { count, duration } from "./format.js";
import { plural, queueRoute } from "./model.js";

/** @import { Cluster, Health, Member, Network, Problem, Queue } from "./model.js" */

/** @typedef {{state: Health, label: string, text: string}} Judgement */

/** The number of messages that a consumer could receive now. @param {Queue} queue */
export const readyOf = (queue) => Math.max(0, queue.messages - queue.unsettled - (queue.scheduled ?? 0) - (queue.held ?? 0));

/** Says where the durable messages of a queue or topic are kept. @param {Queue} queue */
export const storageOf = (queue) => [queue.durable ? "durable" : "in memory", queue.durable && queue.cluster && "clustered", queue.replicated && "replicated"].filter(Boolean).join(", ");

/**
 * Returns the first five problems of one kind, and an entry that counts the rest and leads to their page.
 * @param {Problem[]} problems
 * @param {string} kind what the rest are
 * @param {import("./model.js").Route} go
 * @returns {Problem[]}
 */
export const firstFew = (problems, kind, go) =>
  problems.length > 6 ? [...problems.slice(0, 5), { state: problems[5].state, text: `${count(problems.length - 5)} more ${kind}.`, go }] : problems;

/**
 * @param {Queue} queue
 * @returns {Judgement}
 */
export function queueHealth(queue) {
  if (queue.lost) return { state: "bad", label: "lost", text: `Router ${queue.router} is unreachable. These are the last known figures.` };
  if (queue.disk === "failed") return { state: "bad", label: "disk failed", text: `The disk of broker ${queue.broker} has failed, so the queue is unavailable.` };
  if (queue.disk) return { state: "bad", label: "disk full", text: `The disk of broker ${queue.broker} is full, so the queue refuses durable messages.` };
  if (queue.site === "log") return { state: "good", label: "event log", text: "This queue is the event log of a replication source." };
  if (queue.site === "former") return { state: "busy", label: "demoted", text: "Another site was promoted, so this queue refuses clients." };
  if (queue.site) {
    const state = queue.replica ?? queue.site;
    return { state: state === "following" ? "good" : "busy", label: "replica", text: `This is a replica of another site's queue. Its state is: ${state}.` };
  }
  if (queue.flowStopped) return { state: "busy", label: "senders blocked", text: "The queue is nearly full, so its senders are blocked." };
  if (queue.full) return { state: "busy", label: "full", text: "The queue has reached its maximum number of messages." };
  if (queue.undeliverable) {
    return { state: "busy", label: "messages lost", text: `It has lost ${plural(queue.undeliverable, "message")}, because its dead-letter or expiry address could not take them.` };
  }
  if (queue.forwardProblem) return { state: "busy", label: "cannot forward", text: `Messages for ${queue.forwardTo} are waiting: ${queue.forwardProblem}.` };
  if (queue.forwardTo) return { state: "good", label: "forwarding", text: `The queue forwards its messages to ${queue.forwardTo}.` };
  if (queue.messages && !queue.consumers) return { state: "busy", label: "no consumers", text: "Messages are waiting: the queue has no consumers." };
  return { state: "good", label: queue.rateIn + queue.rateOut > 0 ? "running" : "idle", text: "The queue is accepting messages." };
}

/** @type {Record<string, [Health, string] | undefined>} */
const MEMBER_STATUSES = {
  ACTIVE: ["good", "leader"],
  READY: ["good", "follower"],
  "CATCH-UP": ["busy", "catching up"],
  STARTING: ["busy", "starting"],
  SILENT: ["bad", "lost"],
};

/**
 * A leader or follower has a reason only if something is wrong with it, such as a full disk.
 * @param {Member} member
 * @returns {{state: Health, label: string}}
 */
export function memberHealth({ status, reason }) {
  const [state, label] = MEMBER_STATUSES[status] ?? ["bad", status.toLowerCase()];
  return state === "good" && reason ? { state: "busy", label: `impaired ${label}` } : { state, label };
}

/** @param {Member} member */
function describeMember(member) {
  const impaired = member.reason && MEMBER_STATUSES[member.status]?.[0] === "good";
  return impaired ? `${member.id} reports a problem (${member.reason})` : `${member.id} is ${memberHealth(member).label}`;
}

/**
 * @param {Cluster} cluster
 * @returns {{state: Health, text: string}}
 */
export function clusterHealth({ name, broker, leader, members, reason, lost }) {
  if (lost) return { state: "bad", text: `Cluster ${name} is unreachable: the console gets no response from any member's router.` };
  if (!leader) return { state: "bad", text: `Cluster ${name} has no leader, so the queues of broker ${broker} are unavailable${reason ? `: ${reason}` : ""}.` };
  const unwell = members.filter((m) => memberHealth(m).state !== "good");
  const spare = Math.max(0, members.length - unwell.length - (Math.floor(members.length / 2) + 1));
  const tolerance = spare ? `It can lose ${plural(spare, "member")}.` : "Losing a member would stop it.";
  if (!unwell.length) return { state: "good", text: `All members are in sync. ${tolerance}` };
  return { state: "busy", text: `Cluster ${name} is degraded: ${unwell.map(describeMember).join(", ")}. ${tolerance}` };
}

/**
 * @param {{state: string, lost?: boolean}} row a broker, replication source or bridge
 * @returns {{state: Health, label: string}}
 */
export function stateHealth({ state, lost }) {
  if (lost) return { state: "bad", label: "lost" };
  if (state === "running" || state === "following") return { state: "good", label: state };
  return { state: state === "waiting" || state === "connecting" ? "busy" : "bad", label: state };
}

/**
 * Lists the users that wait for a rate limit, once for each router and limit.
 * @param {{id: string, router: string, user: string, slowedBy?: string}[]} clients
 * @returns {Problem[]}
 */
export function slowedUsers(clients) {
  /** @type {Map<string, Problem>} */
  const problems = new Map();
  for (const { id, router, user, slowedBy } of clients) {
    if (!slowedBy) continue;
    const text = `User ${user || "anonymous"} at ${router} is slowed by its rate limit: ${slowedBy}.`;
    problems.set(text, { state: "busy", text, go: { page: "clients", client: `${router} ${id}` } });
  }
  return firstFew([...problems.values()], "users are slowed by rate limits", { page: "clients" });
}

/** @param {Network} network */
export const fullQueues = (network) => network.queues.filter((q) => q.flowStopped && !q.lost);

/**
 * Lists the lost routers and the problems of brokers, the worst first.
 * @param {Network} network
 * @returns {Problem[]}
 */
export function storageProblems(network) {
  const go = { page: "clusters" };
  /** @type {Problem[]} */
  const problems = (network.clusters ?? []).map((c) => ({ ...clusterHealth(c), go })).filter((p) => p.state !== "good");
  problems.push(...firstFew((network.lost ?? []).map((r) => (
    { state: "bad", text: `Router ${r.id} is lost. It was last seen ${duration(r.age)} ago.`, go: { page: "network", router: r.id } }
  )), "routers are lost", { page: "network" }));
  for (const b of network.brokers ?? []) {
    if (!b.lost && stateHealth(b).state === "bad") problems.push({ state: "bad", text: `Broker ${b.name} on router ${b.router}: ${b.error || `the disk is ${b.state}`}`, go });
  }
  for (const r of network.replication ?? []) {
    const { state } = stateHealth(r);
    const standby = network.brokers?.some((b) => b.router === r.router && b.name === r.broker && b.state === "following");
    if (!r.lost && !standby && state !== "good") problems.push({ state, text: `Replication ${r.kind} ${r.name} on router ${r.router}: ${r.reason || r.state}`, go });
  }
  problems.push(...firstFew(fullQueues(network).map((q) => (
    { state: "busy", text: `Queue ${q.name} on router ${q.router} is nearly full (${plural(q.messages, "message")}), so its senders are blocked.`, go: queueRoute(q) }
  )), "queues are nearly full", { page: "queues", problems: "yes" }));
  return problems;
}
