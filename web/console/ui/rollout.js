// Which serial of the shared configuration file the routers have.

import { html } from "htm/preact";
import { Few } from "./fold.js";
import { hashOf, plural } from "./model.js";

/** @typedef {{id: string, version?: string, error?: string, sharedSerial?: number, sharedError?: string}} Router */

const MOST_NAMED = 5;

/**
 * Returns a router's serial for its panel, or null if it has no sharedConfiguration section.
 * @param {Router} router
 */
export const sharedFileOf = ({ sharedSerial }) => (sharedSerial == null ? null : sharedSerial ? `serial ${sharedSerial}` : "none yet");

/** @param {{title: string, routers: Router[], state?: import("./model.js").Health}} props */
function Group({ title, routers, state }) {
  const links = routers.map((r) => html`<a href=${hashOf({ page: "network", router: r.id })}>${r.id}</a>`);
  return routers.length > 0 && html`<li><span class=${state && `status ${state}`}>${title}</span> <span>${plural(routers.length, "router")}</span>
    <p class="quiet"><${Few} id=${title} items=${links} most=${MOST_NAMED} /></p></li>`;
}

/**
 * The routers of each serial, the newest first. A network without a shared file shows nothing.
 * @param {{routers: Router[], lost?: Router[]}} props
 */
export function Rollout({ routers, lost = [] }) {
  const answering = routers.filter((r) => !r.error);
  const serials = [...new Set(answering.flatMap((r) => r.sharedSerial ?? []))].sort((a, b) => b - a);
  return serials.length > 0 && html`<h3>Shared file</h3>
    <ul class="rollout">
      ${serials.map((n) => html`<${Group} key=${n} title=${n ? `Serial ${n}` : "None yet"} routers=${answering.filter((r) => r.sharedSerial === n)} />`)}
      <${Group} title="With an error" state="bad" routers=${answering.filter((r) => r.sharedError)} />
      <${Group} title="Not configured" routers=${answering.filter((r) => r.version && r.sharedSerial == null)} />
      <${Group} title="Not reached" routers=${[...routers.filter((r) => r.error), ...lost]} />
    </ul>`;
}
