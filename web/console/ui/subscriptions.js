// The subscriptions of all topics in the network.

import { html } from "htm/preact";
import { DeleteAction } from "./delete.js";
import { count, duration } from "./format.js";
import { asFarAsChecked } from "./health.js";
import { queueRoute } from "./model.js";
import { Facts, Panel, Table, Verdict } from "./parts.js";
import { currentRoute } from "./route.js";
import { TapCard } from "./tap.js";
import { useTap } from "./tap-stream.js";
import { numberColumn, Status, textColumn } from "./widgets.js";

/** @import { Go, Health, Network, PageProps, Subscription } from "./model.js" */

/** @param {Subscription} s */
const keyOf = (s) => JSON.stringify([s.router, s.identity]);

/** @param {Subscription} s */
const nameOf = (s) => s.name || "(unnamed)";

/** @param {Subscription} s */
const kindOf = (s) => (s.durable ? "durable" : "non-durable") + (s.shared ? ", shared" : "");

/**
 * @param {Subscription} s
 * @returns {[Health, string]}
 */
function stateOf(s) {
  if (s.lost) return ["bad", "lost"];
  return s.consumers ? ["good", "active"] : ["busy", "offline"];
}

/** @type {import("./widgets.js").Column<Subscription>[]} */
const COLUMNS = [
  textColumn("Subscription", nameOf),
  textColumn("Topic", (s) => s.topic),
  textColumn("Router", (s) => s.router),
  textColumn("State", (s) => stateOf(s)[1], (s) => html`<${Status} state=${stateOf(s)[0]}>${stateOf(s)[1]}<//>`),
  numberColumn("Messages", (s) => s.messages),
];

/** The columns whose values the panel shows when it is open. @type {import("./widgets.js").Column<Subscription>[]} */
const DETAIL_COLUMNS = [
  numberColumn("Consumers", (s) => s.consumers),
  textColumn("Client ID", (s) => s.clientId),
  textColumn("Kind", kindOf),
  textColumn("Selector", (s) => s.selector),
];

/** @param {PageProps} props */
export function Subscriptions({ store, at, go }) {
  const { network, session } = store;
  const tap = useTap(at.topic);
  const rows = (network.subscriptions ?? []).filter((s) => at.topic == null || s.topic === at.topic);
  const chosen = rows.find((s) => s.router === at.router && s.identity === at.subscription);
  return html`<section class=${chosen ? "split detail" : ""}><div><h2>${at.topic != null && html`<a class="quiet" href="#topics">Topics</a> / ${at.topic} / `}Subscriptions</h2>
    <${Table} rows=${rows} columns=${chosen && !at.filter ? COLUMNS : [...COLUMNS, ...DETAIL_COLUMNS]} filter=${at.filter} rowKey=${keyOf} chosen=${chosen && keyOf(chosen)}
      sort=${{ name: "Topic" }} empty=${asFarAsChecked(at.topic == null ? "No topic has a subscription." : "The topic has no subscriptions.", store)}
      choose=${(/** @type {Subscription} */ s) => go({ ...at, router: s.router, subscription: s === chosen ? undefined : s.identity })} />
    ${at.topic != null && html`<${TapCard} tap=${tap} address=${at.topic} store=${store} />`}</div>
    ${chosen && html`<${Panel} of=${keyOf(chosen)}><${Details} key=${keyOf(chosen)} subscription=${chosen} network=${network} mayChange=${session.mayChange} go=${go} /><//>`}
  </section>`;
}

/** @param {{subscription: Subscription, network: Network, mayChange: boolean, go: Go}} props */
function Details({ subscription: s, network, mayChange, go }) {
  const close = () => go({ ...currentRoute(), router: undefined, subscription: undefined });
  return html`<h2>${nameOf(s)}</h2>
    ${s.lost && html`<${Verdict} state="bad">Router ${s.router} is unreachable. These are the last known figures.<//>`}
    <${Facts} of=${[
      ["Topic", s.topic], ["Router", s.router], ["Broker", s.broker], ["Client ID", s.clientId], ["Kind", kindOf(s)], ["Selector", s.selector],
      ["Messages", count(s.messages)], ["Consumers", count(s.consumers)], ["Offline for", s.consumers ? null : duration(s.idle)],
    ]} />
    <div class="actions"><button onclick=${() => go(queueRoute({ ...s, name: s.queue }))}>Show its queue</button>
      ${mayChange && html`<${DeleteAction} target=${{ ...s, type: "subscription", name: s.queue }} network=${network} done=${close} disabled=${s.lost}>
        subscription <b>${nameOf(s)}</b>${s.clientId && html` of client <b>${s.clientId}</b>`} to topic <b>${s.topic}</b>
      <//>`}
      <button onclick=${close}>Close</button></div>`;
}
