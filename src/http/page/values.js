// Shows the bytes of a key or value as text, JSON or hex: on one line, or in full.
//
// A format is "text", "bytes", or one of two that show binary data as bytes: "plain", and the default, which also indents JSON.

import { counted, h } from "./dom.js";
import { firstMatch, marked } from "./matches.js";

/** @typedef {Uint8Array | null | undefined} Bytes */

/** How much of a value a collapsed row shows, how much an expanded row shows at first, and how much each click adds. */
const LINE_LENGTH = 400;
const OPEN_LENGTH = 64 << 10;
const STEP_LENGTH = 1 << 20;
/** How much precedes a match in a collapsed row, and in an expanded one. */
const LINE_LEAD = 20;
const OPEN_LEAD = 400;
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"\s*:?|[{[]\s*[}\]]|[{}[\],]|[^\s{}[\],"]+/g;
/** Tab, line feed, carriage return, and the escape of coloured logs. */
const CONTROLS_OF_TEXT = [9, 10, 13, 27];

/** @type {(bytes: Uint8Array) => string} */
const toText = (bytes) => new TextDecoder().decode(bytes);
/** @type {(bytes: Uint8Array) => string} */
const toHex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
/** @type {(bytes: Uint8Array, pattern?: RegExp) => number} */
const firstMatchingByte = (bytes, pattern) => (pattern ? firstMatch(new TextDecoder("latin1").decode(bytes), pattern) : -1);
/** @type {(match: number, lead: number) => number} */
const startBefore = (match, lead) => (match > 2 * lead ? match - lead : 0);

/**
 * Small integers are valid UTF-8, so control characters count too.
 * @param {Uint8Array} bytes
 * @param {boolean} [isCut] The bytes may end within a character.
 * @returns {boolean}
 */
export function isBinary(bytes, isCut = false) {
  try {
    new TextDecoder("utf-8", { fatal: true }).decode(bytes, { stream: isCut });
  } catch {
    return true;
  }
  return bytes.some((byte) => byte < 32 && !CONTROLS_OF_TEXT.includes(byte));
}

/**
 * One line: the beginning of some bytes, or their first match. Null and empty differ, as they do in the log.
 * @param {Bytes} bytes
 * @param {string} [format]
 * @param {RegExp} [pattern]
 * @param {boolean} [isCut] The bytes are only the beginning of a value.
 * @returns {unknown}
 */
export function brief(bytes, format, pattern, isCut = false) {
  if (!bytes?.length) return h("i.dim", bytes ? "empty" : "null");
  const isMarked = format !== "text" && format !== "bytes" && isBinary(bytes.subarray(0, LINE_LENGTH), isCut || bytes.length > LINE_LENGTH);
  if (isMarked || format === "bytes") {
    const start = startBefore(firstMatchingByte(bytes, pattern), LINE_LEAD / 4);
    return [isMarked && [h("span.tag", "binary"), " "], start > 0 && "… ", toHex(bytes.subarray(start, start + LINE_LENGTH))];
  }
  const text = toText(pattern ? bytes : bytes.subarray(0, LINE_LENGTH));
  const start = startBefore(firstMatch(text, pattern), LINE_LEAD);
  return [start > 0 && "…", marked(text.slice(start, start + LINE_LENGTH), pattern)];
}

/**
 * All of a value. A long one begins at its first match, and has buttons for the rest.
 * @param {Bytes} bytes
 * @param {string} [format]
 * @param {RegExp} [pattern]
 * @returns {unknown}
 */
export function whole(bytes, format, pattern) {
  if (!bytes?.length) return brief(bytes);
  if (format === "bytes") return hexExcerpt(bytes, pattern);
  if (format !== "text" && isBinary(bytes)) {
    return [h("span.tag", "binary"), h("span.dim", ` ${counted(bytes.length, "byte")}${asInteger(bytes)}\n`), hexExcerpt(bytes, pattern)];
  }
  const stored = toText(bytes);
  const hasMatch = firstMatch(stored, pattern) >= 0;
  if (!format && !hasMatch && stored.length <= OPEN_LENGTH) return highlighted(stored);
  const formatted = format ? stored : indented(stored);
  // Indentation can break a match that spans several tokens.
  const text = hasMatch && firstMatch(formatted, pattern) < 0 ? stored : formatted;
  const start = startBefore(firstMatch(text, pattern), OPEN_LEAD);
  return excerpt(text.length, start, "character", (from, to) => marked(text.slice(from, to), pattern));
}

/**
 * Kafka's serializers write integers in this form.
 * @param {Uint8Array} bytes
 * @returns {string}
 */
function asInteger(bytes) {
  if (![2, 4, 8].includes(bytes.length)) return "";
  const unsigned = bytes.reduce((total, byte) => (total << 8n) + BigInt(byte), 0n);
  return `, or the big-endian integer ${BigInt.asIntN(8 * bytes.length, unsigned)}`;
}

/**
 * @param {Uint8Array} bytes
 * @param {RegExp} [pattern]
 * @returns {HTMLElement}
 */
function hexExcerpt(bytes, pattern) {
  const width = innerWidth > 700 ? 16 : 8;
  const start = startBefore(firstMatchingByte(bytes, pattern), 4 * width);
  return excerpt(bytes.length, start - (start % width), "byte", (from, to) => {
    const lines = [];
    for (let position = from; position < to; position += width) {
      const part = bytes.subarray(position, position + width);
      const letters = String.fromCharCode(...part.map((byte) => (byte >= 32 && byte < 127 ? byte : 46)));
      lines.push(`${position.toString(16).padStart(4, "0")}  ${toHex(part).padEnd(3 * width)} ${letters}`);
    }
    return [lines.join("\n")];
  });
}

/**
 * A part of something long, with buttons that extend it in both directions.
 * @param {number} length
 * @param {number} start
 * @param {string} unit
 * @param {(from: number, to: number) => (string | Node)[]} render
 * @returns {HTMLElement}
 */
function excerpt(length, start, unit, render) {
  const element = /** @type {HTMLElement} */ (h("span"));
  /** @type {(from: number, to: number) => void} */
  const show = (from, to) => {
    const earlier = Math.min(from, STEP_LENGTH);
    const later = Math.min(length - to, STEP_LENGTH);
    element.replaceChildren(...render(from, to));
    if (earlier) element.prepend(extension(`Show ${counted(earlier, `earlier ${unit}`)}`, () => show(from - earlier, to)));
    if (later) element.append(extension(`Show ${counted(later, `more ${unit}`)}`, () => show(from, to + later)));
  };
  show(start, Math.min(length, start + OPEN_LENGTH));
  return element;
}

/**
 * @param {string} label
 * @param {() => void} extend
 * @returns {HTMLElement}
 */
function extension(label, extend) {
  const button = /** @type {HTMLElement} */ (h("button.extend", { type: "button" }, label));
  button.onclick = extend;
  return button;
}

/**
 * Indents JSON token by token, because parsing it would round long numbers. Other text is one piece.
 * @param {string} text
 * @returns {{piece: string, kind?: string}[]}
 */
function pieces(text) {
  try {
    JSON.parse(text);
  } catch {
    return [{ piece: text }];
  }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, 32))}`;
  return Array.from(text.matchAll(JSON_TOKEN), ([token]) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if (token === "{" || token === "[" || token === ",") return { piece: token + newLine() };
    if (token === "}" || token === "]") return { piece: newLine() + token };
    if (token.endsWith(":")) return { piece: `${token} `, kind: "json-name" };
    return token.startsWith('"') ? { piece: token.trim(), kind: "json-text" } : { piece: token };
  });
}

/**
 * @param {string} text
 * @returns {string} Indented if it is JSON.
 */
export function indented(text) {
  return pieces(text).map(({ piece }) => piece).join("");
}

/**
 * @param {string} text
 * @returns {(string | Node)[]} Indented and coloured if it is JSON.
 */
export function highlighted(text) {
  return pieces(text).map(({ piece, kind }) => (kind ? h(`span.${kind}`, piece) : piece));
}
