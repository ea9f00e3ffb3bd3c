// Shared by the record and key views: formatting as text, JSON or hex, expandable rows, and the search form.

import { counted, h, href } from "./dom.js";

/** How many bytes of a value a collapsed row and an expanded row show. */
const LINE_BYTES = 400;
const OPEN_BYTES = 64 << 10;
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"\s*:?|[{[]\s*[}\]]|[{}[\],]|[^\s{}[\],"]+/g;

export const fromBase64 = (text) => Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0));
export const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
export const fromText = (text) => new TextEncoder().encode(text);
export const toText = (bytes) => new TextDecoder().decode(bytes);
const toHex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

/** The beginning of some bytes, for one line. Null and empty differ, as they do in the log. */
export function brief(bytes, as) {
  if (!bytes?.length) return h("i.dim", bytes ? "empty" : "null");
  const beginning = bytes.subarray(0, LINE_BYTES);
  return as === "bytes" ? toHex(beginning) : toText(beginning);
}

export function whole(bytes, as) {
  if (!bytes?.length) return brief(bytes);
  const shown = bytes.subarray(0, OPEN_BYTES);
  const rest = bytes.length > OPEN_BYTES && h("i.dim", `\nand ${counted(bytes.length - OPEN_BYTES, "more byte")}`);
  return [as === "bytes" ? dump(shown) : as === "text" ? toText(shown) : indented(toText(shown)), rest];
}

function dump(bytes) {
  const width = innerWidth > 700 ? 16 : 8;
  const line = (_, row) => {
    const part = bytes.subarray(row * width, (row + 1) * width);
    const letters = String.fromCharCode(...part.map((byte) => (byte >= 32 && byte < 127 ? byte : 46)));
    return `${(row * width).toString(16).padStart(4, "0")}  ${toHex(part).padEnd(3 * width)} ${letters}`;
  };
  return Array.from({ length: Math.ceil(bytes.length / width) }, line).join("\n");
}

/** Indents JSON token by token, because parsing it would round long numbers. Other text is returned unchanged. */
export function indented(text, mark = h) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, 32))}`;
  return text.match(JSON_TOKEN).map((token) => {
    if (token === "{" || token === "[") return depth++, token + newLine();
    if (token === "}" || token === "]") return depth--, newLine() + token;
    if (token === ",") return token + newLine();
    if (token.endsWith(":")) return mark("span.json-name", `${token} `);
    return token.startsWith('"') ? mark("span.json-text", token.trim()) : token;
  });
}

/** An expandable row. `contents` and `buttons` are called when it is first opened. */
export function entry(cells, contents, buttons) {
  const element = h("details.entry", h("summary", cells.map((cell) => h("span", cell))));
  element.addEventListener("toggle", () => element.append(h("div.actions", buttons()), h("pre", contents())), { once: true });
  return element;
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

/** Copies the complete value, even if the row truncates it. The clipboard takes text, so binary data is copied as `base64`. */
export function copyValueButton(bytes, base64) {
  const text = exactText(bytes);
  return copyButton(text == null ? "Copy value as base64" : "Copy value", () => text ?? base64);
}

/** Null unless the bytes are UTF-8. */
export function exactText(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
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

/** A form whose fields are the parameters in the page's address. `fields` are `[label, name, placeholder]`. */
export function controls(view, name, parameters, fields, ...others) {
  const field = ([label, name, placeholder]) =>
    h("label", label, h("input", { name, placeholder, value: parameters[name], autocapitalize: "none", autocomplete: "off" }));
  const form = h(
    "form.controls",
    fields.map(field),
    others,
    choice("Format", "as", parameters, [["", "JSON or text"], ["text", "text"], ["bytes", "bytes"]]),
    h("label", h("input", { type: "checkbox", name: "live", checked: !parameters.paused }), "Live"),
    h("button", "Show"),
  );
  form.onsubmit = (event) => {
    event.preventDefault();
    const { live, ...asked } = Object.fromEntries(new FormData(form));
    const before = location.hash;
    location.hash = href(view, name, { ...asked, paused: !live && "1" });
    if (location.hash === before) dispatchEvent(new Event("hashchange"));
  };
  form.onchange = ({ target }) => target.type !== "text" && form.requestSubmit();
  return form;
}

export function choice(label, name, parameters, options) {
  const option = ([value, text]) => h("option", { value, selected: value === (parameters[name] ?? "") }, text);
  return h("label", label, h("select", { name }, options.map(option)));
}
