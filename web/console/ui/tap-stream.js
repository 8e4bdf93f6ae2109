// Runs a tap, whose updates arrive in the response to one request (tap.go).

import { useEffect, useRef, useState } from "preact/hooks";
import { sessionHeader } from "./api.js";
import { amend, useRoute } from "./route.js";
import { messageOf } from "./widgets.js";

/** How many of the latest lines the page keeps. */
export const MAX_LINES = 300;
const MAX_GAPS = 5;

/**
 * @typedef {{router: string, container: string, user: string | null, host: string | null}} Peer
 * @typedef {{time: string, kind: string, address: string, sender: Peer | null, consumers: Peer[], via: string[], messageId: string | null,
 *   correlationId: string | null, replyTo: string | null, subject: string | null, outcome: string, error: string | null,
 *   ttlMilliseconds: number | null, groupId: string | null, durable: boolean, properties: string | null, tookMicroseconds: number,
 *   body: string | null}} Line as in qdstat --tap --json
 * @typedef {{replies: boolean, bodies: boolean, outcomes: string[]}} Options
 * @typedef {{tapped: number, untapped: {router: string, reason: string}[]}} Start the first object of the response, and one after each change
 * @typedef {{lines: Line[], skipped: number, gaps: string[]}} Update each other object
 */

/**
 * @typedef {object} Progress
 * @property {string} [address] the address that is or was tapped
 * @property {boolean} running
 * @property {Options} [started] the options with which the tap was started
 * @property {Start} [routers]
 * @property {Line[]} lines the newest first
 * @property {number} received the number of lines so far, including those that are no longer kept
 * @property {number} skipped
 * @property {string[]} gaps
 * @property {string} [error]
 */

/** @typedef {Progress & {options: Options, setOptions: (options: Options) => void, start: () => void, stop: () => void}} Tap */

/** @type {Progress} */
const UNUSED = { running: false, lines: [], received: 0, skipped: 0, gaps: [] };

/**
 * Starts a tap, and passes on each object of the response until the router ends the tap.
 * @param {Options & {address: string}} request
 * @param {AbortSignal} signal
 * @param {(object: Start | Update) => void} receive
 */
async function follow(request, signal, receive) {
  /** @returns {never} */
  const disconnected = () => {
    throw new Error("The connection to the router has ended.");
  };
  const headers = { ...sessionHeader(), "Content-Type": "application/json" };
  const response = await fetch("api/tap", { method: "POST", headers, body: JSON.stringify(request), signal }).catch(disconnected);
  if (!response.ok || !response.body) throw new Error((await response.json().catch(() => null))?.error ?? response.statusText);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ;) {
    const { done, value } = await reader.read().catch(disconnected);
    if (done || signal.aborted) return;
    const texts = (rest + value).split("\n");
    rest = texts.pop() ?? "";
    for (const text of texts) receive(JSON.parse(text));
  }
}

/**
 * @param {Progress} progress
 * @param {Start | Update} object
 * @returns {Progress}
 */
function advance(progress, object) {
  if ("tapped" in object) return { ...progress, routers: object };
  return {
    ...progress,
    lines: [...progress.lines].reverse().concat(object.lines).slice(-MAX_LINES).reverse(),
    received: progress.received + object.lines.length,
    skipped: progress.skipped + object.skipped,
    gaps: [...new Set([...progress.gaps, ...object.gaps])].slice(-MAX_GAPS),
  };
}

/** @param {import("./model.js").Route} at @returns {Options} */
const optionsOf = (at) => ({ replies: !!at.replies, bodies: !!at.bodies, outcomes: at.outcomes?.split(",") ?? [] });

/** @param {Options} options */
const setOptions = ({ replies, bodies, outcomes }) => amend({ replies: replies ? "yes" : "", bodies: bodies ? "yes" : "", outcomes: outcomes.join(",") });

/**
 * Holds the tap of a page. Its options are in the URL, but a link never starts a tap.
 * The tap ends when the page is left, or shows another address.
 * @param {string | undefined} address
 * @returns {Tap}
 */
export function useTap(address) {
  const options = optionsOf(useRoute());
  const [progress, setProgress] = useState(UNUSED);
  const request = useRef(/** @type {AbortController | null} */ (null));
  function stop() {
    request.current?.abort();
    setProgress((last) => ({ ...last, running: false }));
  }
  function start() {
    if (address == null) return;
    request.current?.abort();
    const { signal } = (request.current = new AbortController());
    /** @param {string} error */
    const fail = (error) => signal.aborted || setProgress((last) => ({ ...last, running: false, error }));
    setProgress({ ...UNUSED, address, running: true, started: options });
    follow({ address, ...options }, signal, (object) => setProgress((last) => advance(last, object)))
      .then(() => fail("The router has ended the tap."), (error) => fail(messageOf(error)));
  }
  useEffect(() => {
    addEventListener("pagehide", stop); // a browser may keep a page that was left, with its requests
    return () => {
      removeEventListener("pagehide", stop);
      stop();
    };
  }, [address]);
  const own = progress.address === address ? progress : UNUSED;
  return { ...own, options: (own.running && own.started) || options, setOptions, start, stop };
}
