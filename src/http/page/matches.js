// Finds the text of a search in a value, so that the match can be shown. The node decides which records match.

import { h } from "./dom.js";

const QUOTED = String.raw`"(?:[^"\\]|\\.)*"`;
/** A term of a filter: its negation, its comparison, and its text. */
const TERM = new RegExp(String.raw`(NOT\s+)?(?:(?:${QUOTED}|[^\s()"<>=!:])+\s*(<=|>=|!=|[<>=:])\s*)?(${QUOTED}|[^\s()]+)`, "g");
const MARKS_MAX = 1000;

/**
 * A pattern for the texts that a matching record contains.
 * @param {{contains?: string, where?: string}} search
 * @returns {RegExp | undefined}
 */
export function searchPattern({ contains, where = "" }) {
  const texts = contains ? [contains] : [];
  for (const [, negation, comparison = ":", text] of where.matchAll(TERM)) {
    if (negation || ![":", "="].includes(comparison) || ["AND", "OR", "*", "null", '""'].includes(text)) continue;
    texts.push(/^".+"$/s.test(text) ? text.slice(1, -1).replace(/\\(["\\])/g, "$1") : text);
  }
  const escaped = texts.map((text) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"));
  return escaped.length ? new RegExp(escaped.join("|"), "giu") : undefined;
}

/**
 * @param {string} text
 * @param {RegExp} [pattern]
 * @returns {number} The index of the first match, or -1.
 */
export function firstMatch(text, pattern) {
  return pattern ? text.search(pattern) : -1;
}

/**
 * @param {string} text
 * @param {RegExp} [pattern]
 * @returns {(string | Node)[]} The text, with its matches highlighted.
 */
export function marked(text, pattern) {
  /** @type {(string | Node)[]} */
  const parts = [];
  let end = 0;
  for (const match of pattern ? text.matchAll(pattern) : []) {
    if (parts.length >= 2 * MARKS_MAX) break;
    parts.push(text.slice(end, match.index), h("mark", match[0]));
    end = match.index + match[0].length;
  }
  return [...parts, text.slice(end)];
}
