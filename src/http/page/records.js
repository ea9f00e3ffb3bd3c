// A topic's records: the search form, the live list, and one record in detail.

import { call, json } from "./connection.js";
import { card, counted, h, href, moment, number, parametersOf, patch, remark, sum } from "./dom.js";
import { arrange, brief, controls, copyButton, copyValueButton, entry, fromBase64, fromText, isHeld, whole } from "./entries.js";
import { poll } from "./loaded.js";

/** A search stops at this many matches, until the user continues it. */
const MATCHES_MAX = 10_000;
const RECORDS_MAX = 100;
/** Nobody can read a list that is replaced several times a second. */
const REDRAW_MS = 150;
const REDRAW_BUSY_MS = 1000;

/** Text as a literal of a filter. */
export const literal = (text) => `"${text.replace(/["\\]/g, "\\$&")}"`;

/**
 * A search covers all records from `from`. Otherwise the list shows the first records after `from`, or the newest ones.
 * Only the parameter `key` uses an index, and only a filter sees a key that has a schema.
 */
function queryOf(topic, { from, until, key, contains, where: filter, partition, paused, as }, isIndexed) {
  const terms = [key && !isIndexed && `key = ${literal(key)}`, contains && literal(contains)].filter(Boolean);
  const where = terms.length && filter?.trim() ? [`(${filter})`, ...terms].join(" AND ") : terms.join(" AND ") || filter?.trim();
  const isSearch = !!(where || key);
  const follow = !paused && !until && (isSearch || !from);
  const pick = isSearch ? {} : from ? { first: RECORDS_MAX } : { last: RECORDS_MAX, skip: true };
  const query = { topic, from, until, where, key: isIndexed ? key : null, partition, ...pick, follow, decode: !as, stale: true };
  return Object.fromEntries(Object.entries(query).filter(([, value]) => value != null && value !== ""));
}

export function recordsCard(name, parameters) {
  const query = queryOf(name, parameters, false);
  const isSearch = !!query.where;
  const [list, state, foot] = [h("div.entries"), h("span.dim"), h("div")];
  let read, timer, heldBack;
  // A list that has ended stays incomplete after the transaction commits.
  const noteHeld = (offsets) => ((heldBack = query.follow ? offsets : heldBack || offsets), hear());
  const checkTransactions = poll(() => call(`HeldBack?${parametersOf({ name })}`), noteHeld, () => {});
  const stop = h("button", { type: "button", hidden: true }, "Stop");
  stop.onclick = () => {
    Object.assign(query, { records: false, follow: false });
    dispatchEvent(new Event("reconnect"));
    draw();
  };
  const begin = (known) => (read = { records: [], found: 0, skipped: 0, ...known });
  begin();
  let isChecking = !!parameters.key;
  if (isChecking) checkIndex();

  /** Holds a search by key back until it is known whether the topic has an index. A scan works without the answer. */
  async function checkIndex() {
    query.records = false;
    const { indexed } = await json(`topics/${encodeURIComponent(name)}`).catch(() => ({}));
    delete query.records;
    delete query.where;
    Object.assign(query, queryOf(name, parameters, indexed));
    isChecking = false;
    if (list.isConnected) dispatchEvent(new Event("reconnect"));
  }

  /** Without an event it only draws again: a list that was held may be free by now. */
  function hear(event, data, id) {
    if (event === "start") begin({ start: id, total: data.records });
    if (event === "record" && data) {
      read.records.push(data);
      read.found++;
    }
    if (event === "skipped") read.skipped += data.records;
    if (event === "warnings") read.warnings = data.warnings;
    if (event === "unread") read.failure = data.error;
    read.id = id ?? read.id;
    read.hasEnded ||= event === "end";
    if (isSearch && id && read.found >= MATCHES_MAX) stop.onclick();
    if (read.records.length > 10 * RECORDS_MAX) keepShown();
    timer ??= setTimeout(draw, read.isBusy ? REDRAW_BUSY_MS : REDRAW_MS);
  }

  /** A list that is paused, or held while the user reads, hears nothing of a revoked permission from its stream. */
  function forbid() {
    begin({ failure: read.failure ?? "You do not have the permission to read this topic." });
    arrange(list, []);
  }

  function keepShown() {
    const order = query.first ? 1 : -1;
    read.records.sort((a, b) => order * (a.timestamp - b.timestamp || a.partition - b.partition || a.offset - b.offset));
    read.records.splice(RECORDS_MAX);
  }

  function draw() {
    timer = clearTimeout(timer);
    read.isBusy = read.records.length > 1.2 * RECORDS_MAX;
    keepShown();
    const holds = query.follow && isHeld(list);
    if (!holds) arrange(list, read.records.map((record) => (record.element ??= safeLine(record, parameters.as))));
    const order = query.first ? "oldest first" : "newest first";
    const live = holds ? "paused while you read" : query.follow && !read.failure && "live";
    patch(state, [order, live, read.skipped > 0 && `${number(read.skipped)} skipped: too fast to show`].filter(Boolean).join(" · "));
    stop.hidden = !isSearch || query.records === false || read.hasEnded || !!read.failure;
    patch(foot, read.failure ? h("p.remark.grave", read.failure) : remark(summary()), heldBack > 0 && h("p.remark.warn", `An open transaction hides the newest ${counted(heldBack, "offset")} of this topic.`));
  }

  function summary() {
    if (!read.start) return query.records === false && !isChecking ? "Stopped." : "Reading…";
    const offsets = (id) => sum(id.split("~")[0].split(",").map(Number));
    const passed = offsets(read.id) - offsets(read.start);
    const found = `${number(read.found)} found${read.found > RECORDS_MAX ? `, showing the newest ${RECORDS_MAX}` : ""}`;
    const stopped = query.records === false && [" Stopped.", h("a", { href: href("topics", name, { ...parameters, from: read.id }) }, "Search the rest")];
    if (isSearch) return [`Searched ${number(passed)} of ${counted(Math.max(passed, read.total), "offset")}: ${found}.`, ...(read.warnings ?? []).map((text) => ` Note: ${text}.`), stopped, read.found > RECORDS_MAX && older()];
    const { as, partition } = parameters;
    const turn = (text, place) => h("a", { href: href("topics", name, { as, partition, paused: "1", ...place }) }, text);
    if (!read.hasEnded) return read.records.length || read.total ? null : "No records yet.";
    return [`${counted(read.records.length, "record")}.`, turn("Earlier", { until: read.start }), turn("Later", { from: read.id })];
  }

  /** A link to the same search, up to the oldest match that is shown in each partition. */
  function older() {
    const [ends, first] = [read.id.split("~")[0].split(",").map(Number), parseInt(parameters.partition || "0")];
    for (const { partition, offset } of read.records) ends[partition - first] = Math.min(ends[partition - first], offset);
    return h("a", { href: href("topics", name, { ...parameters, until: ends.join() }) }, "Older matches");
  }

  const fields = [["From", "from", "10m, date, offset"], ["Key", "key", "any"], ["Contains", "contains", "text"], ["Partition", "partition", "all"], ["Where", "where", 'customer.country = "NO" AND total > 200']];
  const columns = h("div.columns", ["Time, UTC", "Partition/offset", "Key", "Value"].map((title) => h("span", title)));
  return { element: card("Records", [state, stop], controls("topics", name, parameters, fields), columns, list, foot), query, hear, forbid, checkTransactions };
}

const schemaLink = (id) => (id ? h("a", { href: href("schemas", null, { id }) }, id) : "unknown");
const schemaNote = (part, decoded) =>
  decoded && h("span.dim", `${part} schema: `, schemaLink(decoded.schema_id), `${decoded.error ? `, not decoded: ${decoded.error}` : ""}${decoded.doubt ? `, ${decoded.doubt}` : ""}\n`);

/** One record must not hide the others. */
function safeLine(record, as) {
  try {
    return line(record, as);
  } catch (error) {
    return entry(["", `${record.partition}/${record.offset}`, "", `cannot be shown: ${error.message}`], () => JSON.stringify(record), () => null);
  }
}

function line(record, as) {
  const bytes = (text, encoding) => (text == null ? null : encoding ? fromBase64(text) : fromText(text));
  const { decoded_key, decoded_value, ...stored } = record;
  const shown = (text, decoded) => bytes(decoded?.json) ?? bytes(text, record.encoding);
  const [key, value] = [shown(record.key, decoded_key), shown(record.value, decoded_value)];
  const schemas = () => [schemaNote("key", decoded_key), schemaNote("value", decoded_value)];
  const labelled = (label, content) => [h("span.dim", `${label}:${as === "bytes" ? "\n" : " "}`), whole(content, as === "bytes" ? as : "text"), "\n"];
  const headers = () => (record.headers ?? []).map((header) => labelled(`header ${header.key}`, bytes(header.value, header.encoding)));
  const created = h("span.dim", `created: ${moment(record.create_time ?? record.timestamp)}\n`);
  const place = [h("span.dim", moment(record.timestamp)), h("span.dim", `${record.partition}/${record.offset}`)];
  const contents = () => [created, schemas(), key && labelled("key", key), headers(), as === "bytes" ? labelled("value", value) : whole(value, as)];
  const buttons = () => [value && copyValueButton(value, record.value), copyButton("Copy record as JSON", () => JSON.stringify(stored))];
  return entry([...place, key && brief(key, as), brief(value, as)], contents, buttons);
}
