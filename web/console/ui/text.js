// Safe display of text that clients chose. It applies to everything that is rendered, so a page cannot forget it.

import { h, options } from "preact";

// Control and format characters, such as direction overrides, except for newline and tab.
const INVISIBLE = /(?![\n\t]|\r\n)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\u034f\u115f\u1160\u3164\uffa0]/gu;

// Joiners that are part of the spelling: in an emoji, after an Indic virama, and between Arabic letters as in Persian.
const SPELLING = /(?<=\p{ExtPict}[\ufe0f\p{EMod}]?)\u200d(?=\p{ExtPict})|(?<=[\u094d\u09cd\u0a4d\u0acd\u0b4d\u0bcd\u0c4d\u0ccd\u0d4d\u0dca])[\u200c\u200d]|(?<=\p{scx=Arab})\u200c(?=\p{scx=Arab})/uy;

// A word of this length may wrap anywhere, so that it does not widen its column.
const LONG_WORD = /\S{48}/;

// These elements cannot contain a span.
const TEXT_ONLY = new Set(["option", "text", "tspan", "title"]);

/**
 * Writes invisible characters as escapes, as qdstat and the log do.
 * @param {string} text
 * @returns {string}
 */
function escapeInvisible(text) {
  return text.replace(INVISIBLE, (character, offset) => {
    SPELLING.lastIndex = offset;
    if (SPELLING.test(text)) return character;
    const hex = /** @type {number} */ (character.codePointAt(0)).toString(16);
    return hex.length <= 2 ? "\\x" + hex.padStart(2, "0") : hex.length <= 4 ? "\\u" + hex.padStart(4, "0") : "\\U" + hex.padStart(8, "0");
  });
}

/** Writes the spaces at either end of a name as escapes, because a page does not show them. @param {string} name */
export const withVisibleEnds = (name) => name.replace(/^ +|(?<! ) +$/g, (spaces) => "\\x20".repeat(spaces.length));

/**
 * @param {import("preact").ComponentChildren} children
 * @param {boolean} wrap whether long words may be wrapped in a span
 * @returns {import("preact").ComponentChildren}
 */
function safeChildren(children, wrap) {
  if (Array.isArray(children)) return children.map((child) => safeChildren(child, wrap));
  if (typeof children !== "string") return children;
  const text = escapeInvisible(children);
  return wrap && LONG_WORD.test(text) ? h("span", { class: "long" }, text) : text;
}

/** @param {import("preact").VNode} vnode */
options.vnode = ({ type, props }) => {
  if (type === null || type === "textarea") return; // a text node has been handled by its parent; an input keeps its value
  if (type === "option") props.value ??= props.children;
  const element = typeof type === "string";
  if (element && typeof props.title === "string") props.title = escapeInvisible(props.title);
  if (props.children != null) props.children = safeChildren(props.children, element && !TEXT_ONLY.has(type) && props.class !== "long");
};
