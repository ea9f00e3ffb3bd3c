// A topic's records: the search form, the live list, and one record in detail.

import { call, json } from "./connection.js";
import { controls } from "./controls.js";
import { card, counted, h, href, moment, number, parametersOf, patch, remark, sum } from "./dom.js";
import { arrange, copyButton, copyValueButton, entry, fromBase64, fromText, isHeld, reformat } from "./entries.js";
import { poll } from "./loaded.js";
import { searchPattern } from "./matches.js";
import { brief, whole } from "./values.js";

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
 * Only the parameter `key` uses an index, and only a filter sees a key that has a schema. Records are decoded in every format,
 * so that a change of the format needs no new stream.
 */
function queryOf(topic, { from, until, key, contains, where: filter, partition, paused }, isIndexed) {
  const terms = [key && !isIndexed && `key = ${literal(key)}`, contains && literal(contains)].filter(Boolean);
  const where = terms.length && filter?.trim() ? [`(${filter})`, ...terms].join(" AND ") : terms.join(" AND ") || filter?.trim();
  const isSearch = !!(where || key);
  const follow = !paused && !until && (isSearch || !from);
  const pick = isSearch ? {} : from ? { first: RECORDS_MAX } : { last: RECORDS_MAX, skip: true };
  const query = { topic, from, until, where, key: isIndexed ? key : null, partition, ...pick, follow, decode: true, stale: true };
  return Object.fromEntries(Object.entries(query).filter(([, value]) => value != null && value !== ""));
}

export function recordsCard(name, parameters) {
  const query = queryOf(name, parameters, false);
  const isSearch = !!query.where;
  const [list, state, foot] = [h("div.entries"), h("span.dim"), h("div")];
  const pattern = searchPattern(parameters);
  const form = controls({
    view: "topics",
    name,
    parameters,
    fields: [["From", "from", "10m, date, offset"], ["Key", "key", "any"], ["Contains", "contains", "text"], ["Partition", "partition", "all"], ["Where", "where", 'customer.country = "NO" AND total > 200']],
    pinning: isSearch ? [] : ["from"],
    reformat() {
      reformat(list);
      draw();
    },
  });
  let read, timer, heldBack, topicId, isAbsent;
  let isCurrent = true;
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

  function clear(why) {
    begin({ failure: read.failure ?? why });
    arrange(list, []);
  }

  /** A list that is paused, or held while the user reads, hears nothing of a revoked permission from its stream. */
  const forbid = () => clear("You do not have the permission to read this topic.");

  /** Takes the topic's id from each update, or nothing while there is no such topic. Starts again if there is a new one. */
  function noteTopic(id) {
    const isReplaced = id && topicId && id !== topicId;
    const isBack = id && isAbsent && read.failure;
    if (!id && topicId) clear("This topic has been deleted.");
    isAbsent = !id;
    topicId = id ?? topicId;
    // Offsets of the old topic mean nothing in the new one.
    const offsets = ["from", "until"].filter((place) => /^[\d,]+(~|$)/.test(parameters[place] ?? ""));
    if (isReplaced && offsets.length) location.replace(href("topics", name, { ...parameters, ...Object.fromEntries(offsets.map((place) => [place, ""])) }));
    else if (isReplaced || isBack) restart();
  }

  function restart() {
    begin();
    arrange(list, []);
    heldBack = 0;
    for (const parameter of Object.keys(query)) delete query[parameter];
    Object.assign(query, queryOf(name, parameters, false));
    isChecking = !!parameters.key;
    if (isChecking) checkIndex();
    dispatchEvent(new Event("reconnect"));
  }

  /** Whether the stream is connected to a node that has a majority. */
  function noteCurrent(value) {
    isCurrent = value;
    hear();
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
    if (!holds) arrange(list, read.records.map((record) => (record.element ??= line(record, parameters, pattern))));
    const order = query.first ? "oldest first" : "newest first";
    const follows = query.follow && !read.failure;
    const delay = !isCurrent ? "may be outdated" : holds ? "paused while you read" : !read.start && "connecting";
    const live = follows && (delay || "live");
    form.showLive(follows, !delay);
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

  const columns = h("div.columns", ["Time, UTC", "Partition/offset", "Key", "Value"].map((title) => h("span", title)));
  return { element: card("Records", [state, stop], form.element, columns, list, foot), query, hear, forbid, noteTopic, noteCurrent, checkTransactions };
}

const schemaLink = (id) => (id ? h("a", { href: href("schemas", null, { id }) }, id) : "unknown");
const schemaNote = (part, decoded) =>
  decoded && h("span.dim", `${part} schema: `, schemaLink(decoded.schema_id), `${decoded.error ? `, not decoded: ${decoded.error}` : ""}${decoded.doubt ? `, ${decoded.doubt}` : ""}\n`);

const bytesOf = (text, encoding) => (text == null ? null : encoding ? fromBase64(text) : fromText(text));

/** As the stream had it, without the decoded parts. */
function storedJson({ digits, decoded_key, decoded_value, element, ...stored }) {
  return JSON.stringify(stored).replace(/"(offset|timestamp|create_time)":[\d.e+]+/g, (_, name) => `"${name}":${digits[name]}`);
}

/** The format is read from `parameters` each time the row is drawn. */
function line(record, parameters, pattern) {
  const decoded = (part) => !parameters.as && record[`decoded_${part}`];
  const shown = (part) => bytesOf(decoded(part)?.json) ?? bytesOf(record[part], record.encoding);

  function cells() {
    const [key, value] = [shown("key"), shown("value")];
    const place = [h("span.dim", moment(record.timestamp)), h("span.dim", `${record.partition}/${record.digits.offset}`)];
    return [...place, key && brief(key, parameters.as, pattern), brief(value, parameters.as, pattern)];
  }

  function details() {
    const { as } = parameters;
    const [key, value] = [shown("key"), shown("value")];
    const labelled = (label, content) => [h("span.dim", `${label}:${as === "bytes" ? "\n" : " "}`), whole(content, as || "plain", pattern), "\n"];
    const headers = (record.headers ?? []).map((header) => labelled(`header ${header.key}`, bytesOf(header.value, header.encoding)));
    const created = Number.isSafeInteger(record.create_time) ? moment(record.create_time) : record.digits.create_time;
    const schemas = ["key", "value"].map((part) => schemaNote(part, decoded(part)));
    return {
      buttons: [value && copyValueButton(value), copyButton("Copy record as JSON", () => storedJson(record))],
      contents: [h("span.dim", `created: ${created}\n`), schemas, key && labelled("key", key), headers, as === "bytes" ? labelled("value", value) : whole(value, as, pattern)],
    };
  }

  try {
    return entry(cells, details);
  } catch {
    // One record must not hide the others.
    return entry(() => ["", `${record.partition}/${record.offset}`, "", "cannot be shown"], () => ({ contents: storedJson(record) }));
  }
}
