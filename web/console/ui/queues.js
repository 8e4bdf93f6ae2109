// The list of all queues in the network.

import { html } from "htm/preact";
import { byteSize, count } from "./format.js";
import { asFarAsChecked, clusterHealth, queueHealth, readyOf, storageOf } from "./health.js";
import { plural, queueKey, queueRoute, queuesAt } from "./model.js";
import { Table, Verdict } from "./parts.js";
import { QueuePage } from "./queue.js";
import { amend } from "./route.js";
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
  numberColumn("Size", (q) => q.bytes, byteSize),
  numberColumn("Consumers", (q) => q.consumers),
  rateColumn("In/s", (q) => q.rateIn),
  rateColumn("Out/s", (q) => q.rateOut),
  textColumn("Storage", storageOf),
];

/** @param {PageProps} props */
export function Queues({ store, at, go }) {
  const { network, session } = store;
  const chosen = at.queue == null ? [] : queuesAt(network, at);
  if (chosen.length === 1) return html`<${QueuePage} key=${chosen[0].router + queueKey(chosen[0])} queue=${chosen[0]} store=${store} at=${at} go=${go} />`;
  const router = at.queue == null ? at.router : undefined;
  const all = chosen.length ? chosen : network.queues.filter((q) => router == null || q.router === router);
  const unwell = all.filter((q) => queueHealth(q).state !== "good");
  const queues = at.problems ? unwell : all;
  const leaderless = (network.clusters ?? []).filter((c) => !c.leader);
  return html`<section class="queues">
    <div class="title"><h2>${router == null ? "Queues" : html`<a class="quiet" href="#queues">Queues</a> / router ${router}`}</h2>
      <label><input type="checkbox" name="problems" checked=${!!at.problems} onchange=${() => amend({ problems: at.problems ? "" : "yes" })} /> Only with problems (${count(unwell.length)})</label>
      ${session.mayChange && html`<button onclick=${() => go({ page: "configure", type: "queue", entity: "" })}>New queue</button>`}</div>
    ${leaderless.map((c) => html`<${Verdict} state="bad">${clusterHealth(c).text} <a href="#clusters">Show the cluster</a><//>`)}
    ${chosen.length > 1 && html`<${Verdict} state="busy">Several brokers have a queue named ${at.queue}. Choose one.<//>`}
    ${at.queue != null && !chosen.length && html`<${Verdict} state="busy">${asFarAsChecked(`Queue ${at.queue}${at.router ? ` of router ${at.router}` : ""} was not found.`, store)}<//>`}
    <${Table} rows=${queues} columns=${COLUMNS} filter=${at.filter} rowKey=${(/** @type {Queue} */ q) => q.router + queueKey(q)} sort=${{ name: "Queue" }}
      choose=${(/** @type {Queue} */ q) => go(queueRoute(q))} empty=${leaderless.length ? "" : asFarAsChecked(all.length ? "No queue has a problem." : "No queues are configured.", store)} />
    ${queues.length > 0 && html`<p class="quiet">${plural(sum(queues, "messages"), "message")} in ${plural(queues.length, "queue")}</p>`}
  </section>`;
}
