// Shows the deliveries of an address, queue or topic as they happen, as qdstat --tap does.

import { html } from "htm/preact";
import { useMemo } from "preact/hooks";
import { count } from "./format.js";
import { HOW_TO_MANAGE } from "./labels.js";
import { matcherOf, plural, sentence } from "./model.js";
import { Verdict } from "./parts.js";
import { useRoute } from "./route.js";
import { MAX_LINES } from "./tap-stream.js";
import { Status } from "./widgets.js";

/** @import { Health, Store } from "./model.js" */
/** @import { Line, Peer, Start, Tap } from "./tap-stream.js" */

/** The outcomes of a line, with their colours. @type {Record<string, Health>} */
const OUTCOMES = { accepted: "good", rejected: "bad", released: "busy", modified: "busy", presettled: "good", dropped: "bad", none: "busy" };
const MAX_ROUTERS_NAMED = 10; // for each reason

/** @param {{tap: Tap, address: string, store: Store}} props */
export function TapCard({ tap, address, store: { session, network } }) {
  const { running, routers, lines, received } = tap;
  const { filter } = useRoute();
  const entries = useMemo(() => {
    const matches = matcherOf(filter);
    return lines.flatMap((line, i) => (!filter || matches(valuesOf(line)) ? html`<${Entry} key=${received - i} line=${line} address=${address} />` : []));
  }, [lines, filter]);
  if (!session.mayChange) return html`<div class="card tap"><h3>Tap</h3><p class="quiet">A user with read-only management access cannot tap an address. ${HOW_TO_MANAGE}</p></div>`;
  return html`<div class="card tap">
    <div class="title"><h3>Tap</h3><p class="quiet">Shows each delivery of ${address} when it is settled. A tap takes no message.</p>
      <button class=${running ? "" : "primary"} onclick=${running ? tap.stop : tap.start}>${running ? "Stop tap" : "Start tap"}</button></div>
    <${Choices} tap=${tap} />
    ${tap.error && html`<${Verdict} state="bad"><span role="alert">${sentence(tap.error)}</span><//>`}
    ${routers && html`<${Untapped} routers=${routers.untapped} />`}
    ${tap.gaps.map((text) => html`<${Verdict} state="busy">${text}<//>`)}
    ${(running || routers) && html`<p class="quiet progress">${summaryOf(tap, session.scope === "network" ? "" : network.self)}</p>`}
    ${entries.length < lines.length && html`<p class="quiet">The filter hides ${plural(lines.length - entries.length, "line")}.</p>`}
    ${entries.length > 0 && html`<ol tabindex="0" aria-label="Deliveries, the newest first">${entries}</ol>`}
  </div>`;
}

/** The values in a line, at any depth. @param {unknown} value @returns {unknown[]} */
const valuesOf = (value) => (value && typeof value === "object" ? Object.values(value).flatMap(valuesOf) : [value]);

/**
 * @param {Tap} tap
 * @param {string} only the only router that the user may tap, or ""
 */
function summaryOf({ running, routers, received, skipped }, only) {
  if (!routers) return "Starting the tap…";
  const where = only ? `router ${only} only` : `${count(routers.tapped)} of ${plural(routers.tapped + routers.untapped.length, "router")}`;
  const kept = received > MAX_LINES ? `, of which the latest ${MAX_LINES} are shown` : "";
  return `${running ? `Tapping at ${where}` : "Stopped"}. ${plural(received, "line")}${kept}; ${count(skipped)} skipped.`;
}

/** The options of the next tap. @param {{tap: Tap}} props */
function Choices({ tap: { options, setOptions, running } }) {
  /** @param {string} name @param {string} label @param {boolean} checked @param {() => void} toggle */
  const box = (name, label, checked, toggle) => html`<label><input type="checkbox" name=${name} checked=${checked} onchange=${toggle} /> ${label}</label>`;
  /** @param {string} outcome */
  function outcomeBox(outcome) {
    const checked = options.outcomes.includes(outcome), others = options.outcomes.filter((o) => o !== outcome);
    return box(outcome, outcome, checked, () => setOptions({ ...options, outcomes: checked ? others : [...others, outcome] }));
  }
  return html`<fieldset disabled=${running} aria-label="Options">
      ${box("replies", "Follow replies", options.replies, () => setOptions({ ...options, replies: !options.replies }))}
      ${box("bodies", "Show properties and the start of each body", options.bodies, () => setOptions({ ...options, bodies: !options.bodies }))}</fieldset>
    <fieldset disabled=${running} aria-label="Only these outcomes"><span class="quiet">Only these outcomes:</span>${Object.keys(OUTCOMES).map(outcomeBox)}</fieldset>`;
}

/** Names the routers that are not tapped, grouped by the reason. @param {{routers: Start["untapped"]}} props */
function Untapped({ routers }) {
  /** @type {Map<string, string[]>} */
  const byReason = new Map();
  for (const { router, reason } of routers) byReason.set(reason, [...(byReason.get(reason) ?? []), router]);
  const verdicts = [...byReason].map(([reason, ids]) => {
    const more = ids.length - MAX_ROUTERS_NAMED;
    const names = ids.slice(0, MAX_ROUTERS_NAMED).join(", ") + (more > 0 ? ` and ${count(more)} more` : "");
    return html`<${Verdict} state="busy">${ids.length > 1 ? `Routers ${names} are` : `Router ${names} is`} not tapped: ${sentence(reason)}<//>`;
  });
  return html`<div class="untapped">${verdicts}</div>`;
}

/** Writes a client as qdstat does. @param {Peer} peer */
const nameOf = ({ user, container, router }) => `${user && user !== "anonymous" ? `${user}:` : ""}${container}@${router}`;

/** @param {Line} line */
function destinationOf({ kind, consumers, via }) {
  const others = kind === "enqueue" ? ["(queue)"] : via.map((router) => `(via ${router})`);
  return [...consumers.map(nameOf), ...others].join(", ") || "(none)";
}

/** @param {{line: Line, address: string}} props */
function Entry({ line, address }) {
  /** @param {string} label @param {string | null} text */
  const field = (label, text) => text != null && html`<span><span class="quiet">${label}</span> <bdi>${text}</bdi></span>`;
  return html`<li>
    <p><time class="quiet" datetime=${line.time}>${line.time.slice(11, -1)} UTC</time><b>${line.kind}</b>
      <${Status} state=${OUTCOMES[line.outcome] ?? "busy"}>${line.outcome}<//><span class="quiet">${(line.tookMicroseconds / 1000).toFixed(1)} ms</span>
      ${line.address !== address && field("address", line.address)}${field("from", line.sender ? nameOf(line.sender) : "–")}${field("to", destinationOf(line))}</p>
    <p>${field("id", line.messageId ?? "–")}${field("correlation id", line.correlationId ?? "–")}${field("reply to", line.replyTo ?? "–")}
      ${field("durable", line.durable ? "yes" : "no")}${field("time to live", line.ttlMilliseconds == null ? null : `${count(line.ttlMilliseconds)} ms`)}
      ${field("group", line.groupId)}${field("subject", line.subject)}${field("error", line.error)}${field("properties", line.properties)}</p>
    ${line.body != null && html`<pre>${line.body}</pre>`}
  </li>`;
}
