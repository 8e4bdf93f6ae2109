// The panel of a router that has left the network.

import { html } from "htm/preact";
import * as api from "./api.js";
import { Few } from "./fold.js";
import { duration } from "./format.js";
import { Facts, Verdict } from "./parts.js";
import { Action } from "./widgets.js";

/** @param {{router: import("./model.js").LostRouter, store: import("./model.js").Store}} props */
export function LostPanel({ router, store: { network, session } }) {
  const queues = network.queues.filter((q) => q.router === router.id).map((q) => q.name);
  /** @param {string} id @param {string[]} names */
  const few = (id, names) => (names.length ? html`<${Few} id=${id} items=${names} most=${8} />` : null);
  return html`<h2>${router.id}</h2>
    <${Verdict} state="bad">Router ${router.id} is lost: it has stopped, or has no connection to the other routers.<//>
    <${Facts} of=${[
      ["Last seen", `${duration(router.age)} ago`], ["Mode", router.mode], ["Neighbours", few("neighbours", router.neighbours ?? [])], ["Unavailable queues", few("queues", queues)],
    ]} />
    ${session.mayChange && html`<${Action} label="Forget" confirm="Forget the router" work=${async () => void (await api.forget(router.id))}>
      <p>Stop showing <b>router ${router.id}</b> and its queues in this console. It appears again if it rejoins the network.</p>
    <//>`}`;
}
