// DOM and formatting helpers. Data from the cluster becomes a text node: no file of this page parses HTML, and the
// content policy forbids it.

const SVG = new Set(["svg", "path"]);

/** An element: `h("a.dim", {href}, "text", child)`. Attributes are optional; what is false or null is left out. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [name, value] of Object.entries({ class: classes.join(" ").trim() || null, ...attributes })) {
    if (value != null && value !== false) element.setAttribute(name, value);
  }
  for (const child of present(children)) element.append(child); // there may be more than a call has room for
  return element;
}

const present = (children) => children.flat(Infinity).filter((child) => child != null && child !== false);

/** Makes an element's children like these, and touches only what differs: focus, selection and scrolling stay. */
export function patch(parent, ...children) {
  const wanted = present(children).map((child) => (child instanceof Node ? child : new Text(child)));
  wanted.forEach((next, place) => {
    const old = parent.childNodes[place];
    if (!old) return parent.append(next);
    if (old.isEqualNode(next)) return;
    if (old.nodeName !== next.nodeName || next instanceof Text) return old.replaceWith(next);
    for (const name of old.getAttributeNames()) if (!next.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    patch(old, [...next.childNodes]);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

export const card = (title, aside, ...body) => h("section.card", h("div.top", h("h2", title), aside), body);
export const remark = (...words) => h("p.remark", words);

/** A column is `[title, cell(row), classes]`. Those of the class `wide` are hidden on narrow screens. */
export function table(rows, columns) {
  const head = columns.map(([title, , classes = ""]) => h(`th.${classes}`, { scope: "col" }, title));
  const line = (row) => h("tr", columns.map(([, cell, classes = ""]) => h(`td.${classes}`, cell(row) ?? NOTHING)));
  return h("div.scroll", h("table", h("thead", h("tr", head)), h("tbody", rows.map(line))));
}

/** A query string without the empty parameters. */
export const parametersOf = (parameters) => new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();

/** The address of a view of this page. */
export function href(view, name, parameters = {}) {
  const query = parametersOf(parameters);
  return `#/${view}${name == null ? "" : `/${encodeURIComponent(name)}`}${query && `?${query}`}`;
}

export const link = (view, name) => h("a", { href: href(view, name) }, name);

/** A command that prints a page of the manual links to the node's copy of that page. */
function code(text) {
  const [, page, section] = text.match(/^balsa manual ([a-z0-9-]+)(?:\/([\w-]+))?$/) ?? [];
  if (!page) return h("code", text);
  return h("a.citation", { href: `manual/${page}${section ? `#${section}` : ""}`, target: "_blank" }, h("code", text));
}

/** Renders a message from the node. Text between backticks becomes code. */
export const sentence = (text) => text.split("`").map((part, place) => (place % 2 ? code(part) : part));

export const NOTHING = "–";
const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const THREE_DIGITS = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const known = (format) => (value) => (Number.isFinite(value) ? format(value) : NOTHING);

export const number = known((value) => (value > 0 && value < 1 ? "<1" : WHOLE.format(value)));
export const counted = (count, thing) => `${number(count)} ${thing}${count === 1 ? "" : "s"}`;
export const sum = (values) => values.reduce((total, value) => total + value, 0);

export const size = known((bytes) => {
  const power = Math.min(5, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  return `${THREE_DIGITS.format(Math.round(bytes) / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB", "PB"][power]}`;
});

export const duration = known((ms) => {
  const [unit, scale] = [["d", 864e5], ["h", 36e5], ["min", 6e4], ["s", 1e3]].find(([, scale]) => ms >= scale) ?? ["ms", 1];
  return `${THREE_DIGITS.format(Number((ms / scale).toFixed(2)))} ${unit}`;
});

/** Times are in UTC, as in the logs and in the `from` parameter. A producer's timestamp may be no date at all. */
export const moment = (ms) => new Date(ms).toJSON()?.replace("T", " ").slice(0, -1) ?? `${ms}`;
export const clock = (ms) => moment(ms).slice(11, 19);
/** The time of day, with the date unless it is today. */
export const when = (ms, now) => (moment(ms).slice(0, 10) === moment(now).slice(0, 10) ? clock(ms) : moment(ms).slice(0, 16));
