// Shows the routers' lists of problems, the differences between routers, and the routers that the console cannot reach.

import { html } from "htm/preact";
import { clientRoute } from "./clients.js";
import { dispatchProblems } from "./dispatch.js";
import { Fold } from "./fold.js";
import { count, duration } from "./format.js";
import { hashOf, plural, queueRoute, sentence } from "./model.js";
import { Verdict } from "./parts.js";

/** @import { Client, Network, Problem, Route } from "./model.js" */

const SEVERITIES = ["critical", "warning", "info"];
const MOST_OF_A_KIND = 3; // further ones are folded

/** The pages that correspond to the reports of qdstat. @type {Record<string, string | undefined>} */
const PAGES = {
  "--failures": "refused", "--log": "log", "--cluster": "clusters", "--replication": "clusters", "--queues": "queues",
  "-c": "clients", "--clients": "clients", "--vhostgroups": "clients", "--autolinks": "links", "--why": "addresses",
};

/**
 * Returns all problems, the worst first.
 * @param {Network} network
 * @returns {Problem[]}
 */
function problemsOf(network) {
  const unreachable = { kind: "router-lost", severity: "critical", remedy: "start that router, or repair the network to it" };
  return [
    ...(network.lost ?? []).map((r) => ({ ...unreachable, router: r.id, age: r.age, text: `Router ${r.id} is lost`,
      severity: r.mode === "edge" ? "warning" : "critical" })),
    ...network.routers.filter((r) => r.error && !r.forbidden).map((r) => ({ ...unreachable, router: r.id, age: r.age, text: `Router ${r.id} is not responding: ${r.error}` })),
    ...(network.problems ?? []),
    ...dispatchProblems(network),
  ].sort((a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity));
}

/** @param {Problem[]} problems */
const total = (problems) => problems.reduce((n, p) => n + 1 + (p.leftOut ?? 0), 0);

/** @param {Problem} problem */
const isSerious = (problem) => problem.severity !== "info";

/** @param {Problem} problem */
const stateOf = ({ severity }) => ({ critical: "bad", warning: "busy" })[severity] ?? "note";

/** @param {Problem} problem */
const remedyOf = ({ remedy }) => remedy && sentence(remedy[0].toUpperCase() + remedy.slice(1));

/** The number of warnings and critical problems. @param {{network: Network}} props */
export function Badge({ network }) {
  const serious = problemsOf(network).filter(isSerious);
  return serious.length > 0 && html` <span class="badge ${stateOf(serious[0])}" title="current problems">${count(total(serious))}</span>`;
}

/**
 * Returns what shows more about a problem, and the route to it.
 * @param {Problem} problem
 * @param {Network} network
 * @returns {[string, Route]}
 */
function detailsOf({ router, subject, address, client, report, count: times, age = 0 }, network) {
  const page = PAGES[report ?? ""];
  if (page === "refused") return ["failures", { page }];
  const queue = network.queues.find((q) => q.router === router && `${q.broker}/${q.name}` === subject);
  if (queue) return ["queue", queueRoute(queue)];
  // A client that has connected after an incident has only inherited the id, at a restart of its router. Uptimes are in whole seconds.
  const wasConnected = (/** @type {Client} */ c) => !times || c.uptime + (network.routers.find((r) => r.id === c.router)?.age ?? 0) + 2 >= age;
  const toClient = clientRoute(network, client, wasConnected);
  if (toClient) return ["client", toClient];
  if (address && network.addresses.some((a) => a.name === address)) return ["address", { page: "addresses", address }];
  if (page) return [page, { page, router: page === "log" ? router : undefined }];
  return ["router", { page: "network", router }];
}

/**
 * Splits a text into its first clause and the rest. It drops an introduction that only repeats the address.
 * @param {Problem} problem
 */
function clausesOf({ text, address = "" }) {
  const introduction = [`Address ${address}: `, `Address ${address} is blocked: `].find((start) => text.startsWith(start) && text.slice(start.length).split(" ").includes(address));
  const said = sentence(text.slice(introduction?.length));
  const end = said.indexOf(": ") + 1 || said.length;
  return [said.slice(0, end), said.slice(end)];
}

/** @param {{problem: Problem, network: Network}} props */
function Entry({ problem: p, network }) {
  const [what, route] = detailsOf(p, network);
  const [headline, rest] = clausesOf(p);
  const age = !!p.age && (p.count ? `${p.count > 1 ? `${count(p.count)} times, last ` : ""}${duration(p.age)} ago` : `for ${duration(p.age)}`);
  return html`<li class=${stateOf(p)}>
    <p class="what"><b>${headline}</b>${rest}</p>
    ${p.remedy && html`<p>${remedyOf(p)}</p>`}
    <p class="about"><span class="status">${p.severity}</span> ${p.router && html`<span>router ${p.router}</span>`} ${age && html`<span>${age}</span>`}
      <a href=${hashOf(route)}>Show ${what}</a></p>
  </li>`;
}

/** @param {{problems: Problem[], network: Network}} props */
function List({ problems, network }) {
  /** @type {Map<string, Problem[]>} */
  const kinds = new Map();
  for (const p of problems) kinds.set(p.severity + p.kind, [...(kinds.get(p.severity + p.kind) ?? []), p]);
  /** @param {Problem[]} some */
  const entries = (some) => html`<ul>${some.map((p) => html`<${Entry} problem=${p} network=${network} />`)}</ul>`;
  return [...kinds].map(([key, all]) => html`<div key=${key}>${entries(all.slice(0, MOST_OF_A_KIND))}
    ${all.length > MOST_OF_A_KIND && html`<${Fold} id=${key} summary=${`${count(total(all) - MOST_OF_A_KIND)} more of this kind`}>
      ${entries(all.slice(MOST_OF_A_KIND))}
      ${total(all) > all.length && html`<p class="quiet">Not shown: ${count(total(all) - all.length)}.</p>`}<//>`}</div>`);
}

/**
 * Says why an empty list does not prove that the network is healthy, or returns "".
 * @param {Network} network
 */
function reservationOf({ routers, doubts }) {
  if (routers.some((r) => !r.version)) return "Asking the routers…";
  if (doubts) return `${doubts.map((d) => sentence(d.text)).join(" ")} Run qdstat --doctor if this lasts.`;
  return routers.some((r) => r.dispatch) ? "The console cannot check the whole network." : "";
}

/**
 * The verdict on an address about which routers disagree.
 * @param {{problem: Problem}} props
 */
export const Disagreement = ({ problem: p }) => html`<${Verdict} state=${stateOf(p)}>${sentence(p.text)} ${remedyOf(p)}<//>`;

/** @param {{network: Network, filter?: string}} props */
export function ProblemList({ network, filter = "" }) {
  const all = problemsOf(network).filter((p) => `${p.text} ${p.router} ${p.kind}`.toLowerCase().includes(filter.toLowerCase()));
  const serious = all.filter(isSerious), notes = all.filter((p) => !isSerious(p));
  const dispatch = network.routers.filter((r) => r.dispatch).length;
  const unsure = filter ? "No problem matches the filter." : reservationOf(network);
  return html`<div class="problems">
    <h2>${serious.length ? plural(total(serious), "problem") : "Problems"}</h2>
    ${!serious.length && html`<${Verdict} state=${unsure ? "note" : "good"}>${unsure || "No problems found."}<//>`}
    <${List} problems=${serious} network=${network} />
    ${notes.length > 0 && html`<${Fold} id="notes" class="notes" summary=${`${plural(total(notes), "note")}, often harmless`}><${List} problems=${notes} network=${network} /><//>`}
    ${dispatch > 0 && html`<p class="quiet">Only some problems can be seen at ${plural(dispatch, "Dispatch router")}. Run qdstat --doctor for more.</p>`}
  </div>`;
}
