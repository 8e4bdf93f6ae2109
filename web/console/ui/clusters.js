// Clusters, site replication and the brokers that they store their queues in.

import { html } from "htm/preact";
import * as api from "./api.js";
import { byteSize, count, duration } from "./format.js";
import { asFarAsChecked, clusterHealth, memberHealth, stateHealth } from "./health.js";
import { brokerLabel, plural } from "./model.js";
import { Table, Verdict } from "./parts.js";
import { Action, numberColumn, Status, textColumn } from "./widgets.js";

/** @import { Broker, Cluster, Health, Member, Network, PageProps, Replication } from "./model.js" */
/** @import { Column } from "./widgets.js" */

/**
 * @template Row
 * @param {(row: Row) => {state: Health, label: string}} judge
 * @returns {Column<Row>}
 */
const stateColumn = (judge) => textColumn("State", (row) => judge(row).label, (row) => html`<${Status} state=${judge(row).state}>${judge(row).label}<//>`);

/** @param {number | undefined} ms */
const lag = (ms) => (ms == null ? "–" : ms < 2000 ? `${count(ms)} ms` : duration(ms / 1000));

/** @type {Column<Replication>[]} */
const REPLICATION_COLUMNS = [
  textColumn("Name", (r) => r.name),
  textColumn("Role", (r) => (r.kind === "source" ? "source" : `bridge from ${r.source}`)),
  textColumn("Router", (r) => r.router),
  textColumn("Broker", (r) => r.broker),
  stateColumn(stateHealth),
  // A bridge reports the lag of its last event, which says nothing once it has stopped.
  numberColumn("Lag", (r) => (r.lost || (r.kind === "bridge" && r.state !== "running") ? undefined : r.lag), lag),
  { ...numberColumn("Backlog", (r) => r.backlog), show: (r) => (r.kind === "source" ? `${plural(r.backlog, "event")}, ${byteSize(r.backlogBytes)}` : "–") },
  numberColumn("Replicas", (r) => (r.kind === "bridge" ? r.replicas : undefined)),
  textColumn("Details", (r) => r.reason),
];

/** @type {Column<Broker>[]} */
const BROKER_COLUMNS = [
  textColumn("Broker", (b) => b.name),
  textColumn("Router", (b) => b.router),
  stateColumn(stateHealth),
  numberColumn("Queues", (b) => (b.state === "following" ? undefined : b.queues)),
  { ...numberColumn("Disk used", (b) => b.disk), show: (b) => (b.durable ? byteSize(b.disk) : "none (in memory)") },
  numberColumn("Disk free", (b) => b.diskFree, byteSize),
  { ...numberColumn("Memory", (b) => b.memory), show: (b) => (b.memoryLimit ? `${byteSize(b.memory)} of ${byteSize(b.memoryLimit)}` : "–") },
  numberColumn("Commit p99", (b) => b.commitP99, (us) => (us ? `${(us / 1000).toFixed(1)} ms` : "–")),
  textColumn("Details", (b) => (b.state === "following" ? undefined : b.error)),
];

/** @param {{router: string, name: string, kind?: string}} row */
const rowKey = (row) => JSON.stringify([row.router, row.kind, row.name]);

/** @param {PageProps} props */
export function Clusters({ store, at }) {
  const { network, session } = store;
  if (session.scope === "tenant") return html`<section><h2>Clusters</h2><p class="quiet">Tenants share the brokers, so only the router's operator can see them.</p></section>`;
  return html`<section class="clusters">
    ${network.clusters?.map((c) => html`<${ClusterView} key=${c.key} cluster=${c} network=${network} mayChange=${session.mayChange} filter=${at.filter} />`)
      ?? html`<div><h2>Clusters</h2><p class="quiet">${asFarAsChecked("No cluster is configured.", store)}</p></div>`}
    <div class="replication"><h2>Site replication</h2>
      <${Table} id="replication" rows=${network.replication ?? []} columns=${REPLICATION_COLUMNS} filter=${at.filter} rowKey=${rowKey} sort=${{ name: "Name" }} empty=${asFarAsChecked("No replication is configured.", store)} /></div>
    <div class="brokers"><h2>Brokers</h2>
      <${Table} id="brokers" rows=${network.brokers ?? []} columns=${BROKER_COLUMNS} filter=${at.filter} rowKey=${rowKey} sort=${{ name: "Broker" }} empty=${asFarAsChecked("There is no embedded broker.", store)} /></div>
  </section>`;
}

/** @param {{cluster: Cluster, network: Network, mayChange: boolean, filter?: string}} props */
function ClusterView({ cluster, network, mayChange, filter }) {
  const health = clusterHealth(cluster);
  const leader = cluster.members.find((m) => m.id === cluster.leader);
  const followers = cluster.members.filter((m) => m.status === "READY");
  /** @param {Member} m */
  const brokerOf = (m) => network.brokers?.find((b) => b.router === m.router && b.name === cluster.broker && !b.lost);
  /** @type {Column<Member>[]} */
  const columns = [
    textColumn("Member", (m) => m.id),
    textColumn("Router", (m) => m.router || "unknown"),
    stateColumn(memberHealth),
    numberColumn("Lag in log entries", (m) => (m.status === "SILENT" ? undefined : m.behind)),
    numberColumn("Disk used", (m) => brokerOf(m)?.disk, byteSize),
    numberColumn("Disk free", (m) => brokerOf(m)?.diskFree, byteSize),
    textColumn("Address", (m) => m.address),
    textColumn("Details", (m) => m.reason),
  ];
  /** @param {FormData} form */
  async function transfer(form) {
    await api.manage({ router: leader?.router, operation: "TRANSFER", type: "brokerMember", identity: `${cluster.name}/${form.get("member")}` });
  }
  return html`<div class="cluster">
    <div class="title"><h2>Cluster ${cluster.name}</h2><span class="quiet">${cluster.broker !== "broker" && `broker ${cluster.broker}, `}${leader ? `leader ${leader.id}` : "no known leader"}, term ${cluster.term}</span>
      ${mayChange && leader && html`<${Action} key=${leader.id} label="Change leader" confirm="Transfer leadership" work=${transfer} disabled=${!followers.length}>
        <p>Move the queues of <b>${brokerLabel(cluster.broker)}</b> from <b>router ${leader.router}</b> to another member of cluster ${cluster.name}. Its clients pause briefly, and
          unsettled messages are delivered again.</p>
        <label>New leader <select name="member" required>${followers.map((m) => html`<option key=${m.id} value=${m.id}>${m.id} on router ${m.router}</option>`)}</select></label>
      <//>`}</div>
    <${Verdict} state=${health.state}>${health.text}<//>
    <${Table} id="members" rows=${cluster.members} columns=${columns} filter=${filter} rowKey=${(/** @type {Member} */ m) => m.id} sort=${{ name: "Member" }} empty="" />
  </div>`;
}
