// Content that is hidden until the user asks for it.

import { html } from "htm/preact";
import { useEffect } from "preact/hooks";
import { count } from "./format.js";
import { useKeptInStep } from "./route.js";

/** @import { ComponentChildren } from "preact" */

/**
 * A details element that is still open after Back or a reload. Its id must be unique in the page.
 * A fold whose fields have text is open and cannot be closed, so that a form sends nothing that it hides.
 * @param {{id: string, summary: ComponentChildren, class?: string, hasText?: boolean, children: ComponentChildren}} props
 */
export function Fold({ id, summary, class: className, hasText, children }) {
  const [open, setOpen] = useKeptInStep("fold " + id, false);
  useEffect(() => void (hasText && !open && setOpen(true))); // it stays open when the user deletes the text
  /** @param {Event} event */
  const keepOpen = (event) => hasText && event.preventDefault();
  /** @param {{currentTarget: HTMLDetailsElement}} event */
  const toggled = (event) => setOpen(event.currentTarget.open || null);
  return html`<details class=${className} open=${open || hasText} ontoggle=${toggled}><summary onclick=${keepOpen}>${summary}</summary>${children}</details>`;
}

/**
 * The first items of a list, with commas, and a button that shows the rest. Its id must be unique in the page.
 * @param {{id: string, items: ComponentChildren[], most: number}} props
 */
export function Few({ id, items, most }) {
  const [all, setAll] = useKeptInStep("few " + id, false);
  return html`${items.slice(0, all ? undefined : most).map((item, i) => [i > 0 && ", ", item])}${items.length > most && html`${" "}
    <button type="button" class="plain link" aria-expanded=${all} onclick=${() => setAll(!all)}>${all ? "(show fewer)" : `and ${count(items.length - most)} more`}</button>`}`;
}
