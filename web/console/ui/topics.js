// The list of all topics in the network.

import { html } from "htm/preact";
import { asFarAsChecked, queueHealth, storageOf } from "./health.js";
import { Table } from "./parts.js";
import { numberColumn, rateColumn, Status, textColumn } from "./widgets.js";

/** @import { Health, PageProps, Topic } from "./model.js" */

/**
 * @param {Topic} topic
 * @returns {{state: Health, label: string}}
 */
function topicHealth(topic) {
  if (topic.lost || topic.disk || topic.site) return queueHealth(topic);
  if (topic.flowStopped) return { state: "busy", label: "publishers blocked" };
  if (topic.problem && queueHealth(topic).state !== "good") return queueHealth(topic);
  if (!topic.subscriptions) return { state: topic.rateIn > 0 ? "busy" : "good", label: "no subscriptions" };
  return { state: "good", label: topic.rateIn > 0 ? "running" : "idle" };
}

/** @type {import("./widgets.js").Column<Topic>[]} */
const COLUMNS = [
  textColumn("Topic", (t) => t.name),
  textColumn("Router", (t) => t.router),
  textColumn("Broker", (t) => t.broker),
  textColumn("State", (t) => topicHealth(t).label, (t) => html`<${Status} state=${topicHealth(t).state}>${topicHealth(t).label}<//>`),
  numberColumn("Subscriptions", (t) => t.subscriptions),
  { ...numberColumn("Backlog", (t) => t.messages), help: "messages in all its subscriptions" },
  numberColumn("Publishers", (t) => t.producers),
  numberColumn("Published", (t) => t.enqueued),
  rateColumn("In/s", (t) => t.rateIn),
  textColumn("Storage", storageOf),
];

/** @param {PageProps} props */
export function Topics({ store, at, go }) {
  const { network, session } = store;
  return html`<section class="queues">
    <div class="title"><h2>Topics</h2>${session.mayChange && html`<button onclick=${() => go({ page: "configure", type: "topic", entity: "" })}>New topic</button>`}</div>
    <${Table} rows=${network.topics ?? []} columns=${COLUMNS} filter=${at.filter} rowKey=${(/** @type {Topic} */ t) => JSON.stringify([t.router, t.broker, t.name])}
      sort=${{ name: "Topic" }} choose=${(/** @type {Topic} */ t) => go({ page: "subscriptions", topic: t.name })} empty=${asFarAsChecked("No topics are configured.", store)} />
  </section>`;
}
