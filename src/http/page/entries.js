// Shared by the record and key views: conversions of bytes, expandable rows, and copying.

import { h } from "./dom.js";
import { isBinary } from "./values.js";

export const fromBase64 = (text) => Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0));
export const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
export const fromText = (text) => new TextEncoder().encode(text);
export const toText = (bytes) => new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);
export const fromPercent = (text) => Uint8Array.from(text.match(/%..|./g) ?? [], (part) => (part.length > 1 ? parseInt(part.slice(1), 16) : part.charCodeAt(0)));

/** The function that draws each row again. */
const redraws = new WeakMap();

/** An expandable row. `cells` returns its summary. `details` is called each time it is opened, and may resolve later to `{buttons, contents}`. */
export function entry(cells, details) {
  const [summary, body] = [h("summary"), h("div")];
  const element = h("details.entry", summary, body);
  const drawSummary = () => summary.replaceChildren(...cells().map((cell) => h("span", cell)));
  async function drawBody() {
    if (!element.open) return body.replaceChildren();
    if (!body.firstChild) body.append(h("pre.dim", "Loading…"));
    try {
      const { buttons, contents } = await details();
      body.replaceChildren(h("div.actions", buttons), h("pre", contents));
    } catch (error) {
      body.replaceChildren(h("pre.grave", error.message));
    }
  }
  element.ontoggle = drawBody;
  redraws.set(element, () => {
    drawSummary();
    drawBody();
  });
  drawSummary();
  return element;
}

/** Draws the rows of a list again. They stay open, and the list keeps its scroll position. */
export function reformat(list) {
  for (const element of list.children) redraws.get(element)?.();
}

/** `text` is called on each click. */
export function copyButton(label, text) {
  const button = h("button", { type: "button", "aria-live": "polite" }, label);
  button.onclick = async () => {
    button.textContent = (await copy(text())) ? "Copied" : "The browser blocked copying";
    setTimeout(() => (button.textContent = label), 1500);
  };
  return button;
}

/** Copies the complete value, even if the row truncates it. The clipboard takes text, so binary data is copied as base64. */
export function copyValueButton(bytes) {
  return isBinary(bytes) ? copyButton("Copy value as base64", () => toBase64(bytes)) : copyButton("Copy value", () => toText(bytes));
}

async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // Browsers offer `navigator.clipboard` only over HTTPS and on localhost.
    document.oncopy = (event) => (event.clipboardData.setData("text/plain", text), false);
    const isCopied = document.execCommand("copy");
    document.oncopy = null;
    return isCopied;
  }
}

/** Whether the user is reading the list. Live updates pause meanwhile. */
export const isHeld = (list) => list.scrollTop > 0 || !!list.querySelector("[open], :focus-visible");

/** Sets the children of a list, without touching those that stay. */
export function arrange(list, elements) {
  const staying = new Set(elements);
  for (const old of [...list.children]) if (!staying.has(old)) old.remove();
  elements.forEach((element, place) => list.children[place] !== element && list.insertBefore(element, list.children[place] ?? null));
}
