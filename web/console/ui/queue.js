// The page of one queue: charts, clients, messages, settings and actions.

import { html } from "htm/preact";
import { useState } from "preact/hooks";
import { AnonymousSenders, ClientTable, CutShort, useLinksOf } from "./address-clients.js";
import { Browser } from "./browse.js";
import { byteSize, count, duration } from "./format.js";
import { queueHealth, readyOf } from "./health.js";
import { HOW_TO_MANAGE } from "./labels.js";
import { hashOf, placeOf, plural, queueKey, queueRoute } from "./model.js";
import { Chart, Facts, Verdict } from "./parts.js";
import { Disagreement } from "./problems.js";
import { Publisher } from "./publish.js";
import { manageQueue, QueueActions } from "./queue-actions.js";
import { listRoute } from "./route.js";
import { TapCard } from "./tap.js";
import { useTap } from "./tap-stream.js";
import { withVisibleEnds } from "./text.js";
import { usePolled } from "./widgets.js";

/** @import { Network, PageProps, Queue } from "./model.js" */

/**
 * The attributes of a queue that the page shows.
 * @typedef {object} Settings
 * @property {boolean} durable
 * @property {boolean} waypoint
 * @property {number} maxCount
 * @property {number} maxSize
 * @property {string} limitPolicy
 * @property {number} flowStopCount
 * @property {number} flowStopSize
 * @property {number} priorities
 * @property {number} maxDeliveryAttempts
 * @property {string | null} deadLetterAddress
 * @property {string | null} expiryAddress
 * @property {number} discardsTtl
 * @property {number} discardsOverflow
 * @property {number} discardsRing
 * @property {number} deadLettered
 * @property {number} [discardsPurge]
 * @property {number} [discardsReplaced]
 * @property {number} [duplicates]
 * @property {{drops?: Record<string, number>} | null} [account] drops counts the dropped messages by reason
 * @property {number} [defaultTtl]
 * @property {number} [maxTtl]
 * @property {number} [redeliveryDelay]
 * @property {boolean} [singleActiveConsumer]
 * @property {number} [ackTimeout]
 * @property {string | null} [lastValueKey]
 */

const VIEWS = { clients: "Clients", messages: "Messages", publish: "Publish", tap: "Tap" };

/** @param {PageProps & {queue: Queue}} props */
export function QueuePage({ queue, store, at, go }) {
  const { network, history, session } = store;
  const key = queueKey(queue);
  store.watched = key;
  /** @type {{answer?: Settings, error?: string}} */
  const { answer: settings, error } = usePolled(async () => (queue.lost ? undefined : manageQueue(queue, "READ")), network.time);
  const [changes, setChanges] = useState(0); // counts the actions on the queue's messages
  const health = queueHealth(queue);
  const cluster = network.clusters?.find((c) => c.key === queue.cluster);
  const address = queue.topic ?? queue.name;
  const tap = useTap(address); // held here, so that the tap continues in the other views
  const disagreement = network.addresses.find((a) => a.name === address)?.disagreement;
  const view = at.view && Object.hasOwn(VIEWS, at.view) ? at.view : "clients";
  const selector = view === "messages" ? (at.selector ?? "") : ""; // the queue's actions apply to the messages that are shown
  return html`<section class="queue">
    <div class="title"><h2><a class="quiet" href=${hashOf(listRoute("queues"))}>Queues</a> / ${withVisibleEnds(queue.name)}</h2>
      <span class="quiet">${placeOf(queue)}${cluster && html`, in cluster <a href="#clusters">${cluster.name}</a>`}</span></div>
    ${disagreement && html`<${Disagreement} problem=${disagreement} />`}
    ${health.state !== "good" && html`<${Verdict} state=${health.state}>${health.text}<//>`}
    <div class="split">
      <div>
        <div class="charts">
          <div class="card"><h3>Depth</h3><${Chart} history=${history.get("depth " + key)} labels=${["ready", "unsettled"]} unit="" format=${count} /></div>
          <div class="card"><h3>Message rates</h3><${Chart} history=${history.get("queue " + key)} labels=${["enqueued", "dequeued"]} /></div>
        </div>
        <nav class="views">${Object.entries(VIEWS).map(([name, title]) =>
          html`<button aria-pressed=${name === view} onclick=${() => go({ ...at, ...queueRoute(queue), view: name })}>${title}</button>`)}</nav>
        ${view === "clients" && !queue.lost && html`<${Clients} queue=${queue} network=${network} filter=${at.filter} />`}
        ${view === "messages" && (session.mayChange ? html`<${Browser} queue=${queue} network=${network} at=${at} changes=${changes} />` : html`<p class="quiet">A user with read-only management access cannot browse messages. ${HOW_TO_MANAGE}</p>`)}
        ${view === "tap" && html`<${TapCard} tap=${tap} address=${address} store=${store} />`}
        ${view === "publish" && html`<${PublishToQueue} queue=${queue} settings=${settings} network=${network} />`}
      </div>
      <aside>
        ${health.state === "good" && !disagreement && html`<${Verdict} state="good">${health.text}<//>`}
        <${Facts} of=${statisticsOf(queue, network, settings)} />
        ${settings && html`<h3>Limits and settings</h3>
          <${Gauge} label="Messages" value=${queue.messages} limit=${settings.maxCount} pause=${settings.flowStopCount} format=${count} />
          <${Gauge} label="Size" value=${queue.bytes} limit=${settings.maxSize} pause=${settings.flowStopSize} format=${byteSize} />
          <${Facts} of=${settingsOf(queue, settings, network)} />`}
        ${error && html`<${Verdict} state="bad">Cannot read the queue's settings: ${error}<//>`}
        ${session.mayChange && html`<${QueueActions} queue=${queue} network=${network} selector=${selector} changed=${() => setChanges((n) => n + 1)} go=${go} />`}
      </aside>
    </div>
  </section>`;
}

/** Leaves out a figure that is zero or that the router does not report. @param {number | undefined} n @param {(n: number) => string} format */
const unlessZero = (n, format = count) => (n ? format(n) : null);

/** @param {number} ms */
const milliseconds = (ms) => (ms % 1000 ? `${count(ms)} ms` : duration(ms / 1000));

/**
 * @param {Queue} queue
 * @param {Network} network
 * @param {Settings} [settings]
 */
function statisticsOf(queue, network, settings) {
  // A router forwards a presettled message unsettled, so only the router knows that a refusal has dropped it.
  const atRouters = (network.problems ?? []).filter((p) => p.kind === "messages-dropped" && p.address === queue.name);
  const { expired = 0, rejected = 0, deliveryLimit = 0, missed = 0, presettled = 0, damaged = 0 } = settings?.account?.drops ?? {};
  // The router's other counters include the dropped messages, which have their own rows.
  const deadLettered = (settings?.deadLettered ?? queue.deadLettered) - rejected - deliveryLimit;
  return [
    ["Topic", queue.topic],
    ["Ready", count(readyOf(queue))],
    ["Unsettled", count(queue.unsettled)],
    ["Scheduled", unlessZero(queue.scheduled)],
    ["Dead letters waiting", unlessZero(queue.held)],
    ["Oldest message", queue.messages ? duration(queue.oldest) : null],
    ["Enqueued", count(queue.enqueued)],
    ["Dequeued", count(queue.dequeued)],
    [settings?.deadLetterAddress === "none" ? "Rejected or failed" : "Dead-lettered", unlessZero(deadLettered)],
    ["Lost dead letters", unlessZero(queue.undeliverable)],
    ["Expired", unlessZero((settings?.discardsTtl ?? 0) - expired)],
    ["Refused when full", unlessZero((settings?.discardsOverflow ?? 0) - missed)],
    ["Dropped when full", unlessZero(settings?.discardsRing)],
    ["Dropped: expired", unlessZero(expired)],
    ["Dropped: rejected", unlessZero(rejected)],
    ["Dropped: delivery limit", unlessZero(deliveryLimit)],
    ["Dropped: refused presettled", unlessZero(presettled)],
    ["Recently dropped by routers", unlessZero(atRouters.reduce((sum, p) => sum + (p.count ?? 1), 0))],
    ["Dropped: damaged", unlessZero(damaged)],
    ["Missed publishes", unlessZero(missed)],
    ["Duplicates discarded", unlessZero(settings?.duplicates)],
    ["Replaced", unlessZero(settings?.discardsReplaced)],
    ["Purged", unlessZero(Math.max((settings?.discardsPurge ?? 0) - damaged, 0))],
  ];
}

/**
 * @param {Queue} queue
 * @param {Settings} settings
 * @param {Network} network
 */
function settingsOf(queue, settings, network) {
  /** @param {string | null} name a queue or topic on the same broker */
  function link(name) {
    if (!name) return null;
    /** @param {Queue} other */
    const isMeant = (other) => other.name === name && other.router === queue.router && other.broker === queue.broker;
    if (network.topics?.some(isMeant)) return html`<a href=${hashOf({ page: "subscriptions", topic: name })}>${name}</a> (topic)`;
    return network.queues.some(isMeant) ? html`<a href=${hashOf(queueRoute({ ...queue, name }))}>${name}</a>` : name;
  }
  return [
    ["When full", settings.limitPolicy === "ring" ? "drop the oldest" : settings.limitPolicy],
    ["Durable", settings.durable ? "yes" : "no"],
    ["Priorities", settings.priorities > 1 ? settings.priorities : null],
    ["Default TTL", unlessZero(settings.defaultTtl, milliseconds)],
    ["Maximum TTL", unlessZero(settings.maxTtl, milliseconds)],
    ["Redelivery delay", unlessZero(settings.redeliveryDelay, milliseconds)],
    ["Delivery attempts", unlessZero(settings.maxDeliveryAttempts)],
    ["Single active consumer", settings.singleActiveConsumer ? "yes" : null],
    ["Acknowledgement time-out", unlessZero(settings.ackTimeout, milliseconds)],
    ["Last-value key", settings.lastValueKey],
    ["Dead-letter queue", settings.deadLetterAddress === "none" ? "none" : link(settings.deadLetterAddress) || "default"],
    ["Expiry queue", link(settings.expiryAddress)],
  ];
}

/** @param {{label: string, value: number, limit: number, pause: number, format: (n: number) => string}} props */
function Gauge({ label, value, limit, pause, format }) {
  return html`<div class="gauge"><span class="quiet">${label}</span><span>${format(value)}${limit ? ` of ${format(limit)}` : ", no limit"}</span>
    ${limit > 0 && html`<meter aria-label=${label} max=${limit} high=${pause || limit} optimum="0" value=${value}
      title=${pause ? `Senders are paused above ${format(pause)}` : undefined}></meter>`}</div>`;
}

/** @param {{queue: Queue, network: Network, filter?: string}} props */
function Clients({ queue, network, filter }) {
  const { answer, error } = useLinksOf(queue.topic ?? queue.name, network);
  if (!answer) return error && html`<${Verdict} state="bad">${error}<//>`;
  // A client of a broker listener reaches only that router's broker.
  const links = answer.filter((l) => !l.embedded && (l.role !== "broker" || l.router === queue.router));
  const shared = queue.topic || network.queues.some((q) => q !== queue && q.name === queue.name && !q.site);
  /** @param {string} direction @param {string} noun @param {number} attached */
  const table = (direction, noun, attached) => html`<h3>${plural(attached, noun)}</h3>
    <${ClientTable} id=${noun + "s"} links=${links.filter((l) => l.direction === direction && !l.anonymous)} network=${network} filter=${filter} />`;
  return html`<div class="clients">${table("out", "consumer", queue.consumers)}${table("in", "producer", queue.producers)}
    <${AnonymousSenders} links=${links} network=${network} filter=${filter} />
    ${shared && links.length > 0 && html`<p class="quiet">The tables list all clients of the address ${queue.topic ?? queue.name}, which other queues share.</p>`}
    <${CutShort} links=${answer} /></div>`;
}

/** @param {{queue: Queue, settings?: Settings, network: Network}} props */
function PublishToQueue({ queue, settings, network }) {
  if (queue.site) return html`<p class="quiet">Only a live queue accepts messages from clients.</p>`;
  const shards = network.queues.filter((q) => q.name === queue.name && !q.site && !q.lost);
  let destination = `It is stored by ${placeOf(queue)}.`;
  if (queue.topic) destination = "Every matching subscription of the topic gets a copy.";
  else if (settings && !settings.waypoint) destination = "This queue has no waypoint, so the message reaches it only if an autolink or a link route leads there.";
  else if (shards.length > 1) destination = `The queue is sharded, so the message is stored by one of these: ${shards.map(placeOf).join("; ")}.`;
  return html`<${Publisher} id=${"queue " + queueKey(queue)} address=${queue.topic ?? queue.name} router=${network.self} destination=${destination} durable=${queue.durable} disabled=${queue.lost} />`;
}
