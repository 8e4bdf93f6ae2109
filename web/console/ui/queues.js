// The list of all queues in the network.

import { html } from "htm/preact";
import { octets } from "./format.js";
import { clusterHealth, queueHealth, readyOf } from "./health.js";
import { plural, queueKey, queueRoute, queuesAt } from "./model.js";
import { Table, Verdict } from "./parts.js";
import { QueuePage } from "./queue.js";
import { sum } from "./store.js";
import { numberColumn, rateColumn, Status, textColumn } from "./widgets.js";

/** @import { PageProps, Queue } from "./model.js" */

/** @type {import("./widgets.js").Column<Queue>[]} */
const COLUMNS = [
  textColumn("Queue", (q) => q.name),
  textColumn("Router", (q) => q.router),
  textColumn("Broker", (q) => q.broker),
  textColumn("State", (q) => queueHealth(q).label, (q) => html`<${Status} state=${queueHealth(q).state}>${queueHealth(q).label}<//>`),
  numberColumn("Ready", readyOf),
  numberColumn("Unsettled", (q) => q.unsettled),
  numberColumn("Total", (q) => q.messages),
  numberColumn("Size", (q) => q.octets, octets),
  numberColumn("Consumers", (q) => q.consumers),
  rateColumn("In/s", (q) => q.rateIn),
  rateColumn("Out/s", (q) => q.rateOut),
];

/** @param {PageProps} props */
export function Queues({ store, at, go }) {
  const { network, session } = store;
  const chosen = at.queue == null ? [] : queuesAt(network, at);
  if (chosen.length === 1) return html`<${QueuePage} key=${chosen[0].router + queueKey(chosen[0])} queue=${chosen[0]} store=${store} at=${at} go=${go} />`;
  const queues = chosen.length ? chosen : network.queues;
  const leaderless = (network.clusters ?? []).filter((c) => !c.leader);
  return html`<section class="queues">
    <div class="title"><h2>Queues</h2>${session.mayChange && html`<button onclick=${() => go({ page: "configure", type: "queue", entity: "" })}>New queue</button>`}</div>
    ${leaderless.map((c) => html`<${Verdict} state="bad">${clusterHealth(c).text} <a href="#clusters">Show the cluster</a><//>`)}
    ${chosen.length > 1 && html`<${Verdict} state="busy">Several brokers have a queue named ${at.queue}. Choose one.<//>`}
    ${at.queue != null && !chosen.length && html`<${Verdict} state="busy">Queue ${at.queue} was not found${at.router && ` on router ${at.router}`}.<//>`}
    <${Table} rows=${queues} columns=${COLUMNS} filter=${at.filter} rowKey=${(/** @type {Queue} */ q) => q.router + queueKey(q)} sort=${{ name: "Queue" }}
      choose=${(/** @type {Queue} */ q) => go(queueRoute(q))} empty=${leaderless.length ? "" : "No queues are configured."} />
    ${queues.length > 0 && html`<p class="quiet">${plural(sum(queues, "messages"), "message")} in ${plural(queues.length, "queue")}</p>`}
  </section>`;
}
