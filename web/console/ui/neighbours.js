// The traffic on connections between routers.

import { html } from "htm/preact";
import { count } from "./format.js";
import { Facts } from "./parts.js";

/** @typedef {{to: string, roundTrip?: number, queueing: number, sent: number, received: number, saturated?: boolean}} Traffic */

const mostShown = 8;

/** @param {number} bytes per second */
const bitRate = (bytes) => (bytes < 125_000 ? `${(bytes / 125).toFixed(1)} kbit/s` : `${(bytes / 125_000).toFixed(1)} Mbit/s`);

/** @param {number} microseconds */
const delay = (microseconds) => (microseconds < 1e6 ? `${(microseconds / 1e3).toFixed(1)} ms` : `${(microseconds / 1e6).toFixed(1)} s`);

/**
 * The connections of one router, the saturated ones first.
 * @param {{traffic?: Traffic[]}} props
 */
export function Neighbours({ traffic = [] }) {
  const sorted = [...traffic].sort((a, b) => Number(!a.saturated) - Number(!b.saturated) || a.to.localeCompare(b.to));
  return html`${sorted.slice(0, mostShown).map((t) => html`<h3>Connection to ${t.to}${t.saturated && " (saturated)"}</h3>
    <${Facts} of=${[
      ["Round trip", t.roundTrip ? delay(t.roundTrip) : null],
      ["Sent", bitRate(t.sent)],
      ["Received", bitRate(t.received)],
      ["Queueing delay", delay(t.queueing)],
    ]} />`)}
    ${sorted.length > mostShown && html`<p class="quiet">${count(sorted.length - mostShown)} more: select the router at the other end.</p>`}`;
}
