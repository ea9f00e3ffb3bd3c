// The topic view: metrics, records, consumer groups and partitions.

import { card, counted, h, href, moment, number, patch, remark, size, sum, table } from "./dom.js";
import { arrange, brief, controls, copyButton, copyValueButton, entry, fromBase64, fromText, isHeld, whole } from "./entries.js";
import { cells, lagsTable, more, nodeName, retention, ROWS_MAX, shares, tile, troubles } from "./parts.js";

const RECORDS_MAX = 100;
/** Nobody can read a list that is replaced several times a second. */
const REDRAW_MS = 150;
const REDRAW_BUSY_MS = 1000;

export function topicView(name, parameters) {
  const [figures, below] = [h("div.tiles"), h("div.stack")];
  const records = recordsCard(name, parameters);

  function show(look) {
    const topic = look.topics.find((topic) => topic.name === name);
    const lags = look.lags.filter((lag) => lag.topic === name);
    patch(figures, topic ? tiles(topic) : []);
    patch(below, lags.length > 0 && card("Consumer groups", null, lagsTable(lags)), topic && partitionsCard(topic, look));
    records.setCompacted(topic?.compacted);
    records.hear();
  }

  return { title: name, elements: [h("h1", name), figures, records.element, below], query: records.query, show, hear: records.hear };
}

const tiles = (topic) => [
  tile("Records", number(topic.records), `retention: ${retention(topic)}`),
  tile("Records appended/s", number(topic.records_second), `${size(topic.bytes_second)}/s`),
  tile("Size", size(topic.bytes), `${size(topic.disk_bytes)} on all disks`),
  tile("Partitions", number(topic.leaders.length), `with ${counted(topic.replication, "replica")} each`),
];

/** Partitions with problems come first. Offsets need permission to describe the cluster. */
function partitionsCard(topic, { partitions, nodes }) {
  const down = new Set(nodes.filter((node) => node.state === "down").map((node) => node.id));
  const replica = (node, place) => [place > 0 && ", ", down.has(node) ? h("b.grave", `${node} (down)`) : `${node}`];
  const { short, moving } = troubles(topic);
  const weight = ({ partition, behind }) => (topic.leaders[partition] ? 0 : 8) + 4 * moving.has(partition) + 2 * short.has(partition) + (behind.length > 0);
  const rows = partitions.length > ROWS_MAX ? partitions.toSorted((a, b) => weight(b) - weight(a)).slice(0, ROWS_MAX) : partitions;
  const replicas = ({ partition, replicas }) => {
    const move = topic.moves.find((move) => move.partition === partition);
    return [h("span.replicas", replicas.map(replica)), move && ` → ${move.to.join(", ")}`];
  };
  const legend = h("span.legend", shares(topic).map(([node, count]) => h("span", nodeName(node), `: ${number(count)}`)));
  const columns = [
    ["Partition", ({ partition }) => h("a", { href: href("topics", topic.name, { partition: `${partition}` }) }, partition)],
    ["Leader", ({ partition }) => nodeName(topic.leaders[partition])],
    ["Term", (row) => row.term, "number.wide"],
    ["Replicas", replicas],
    ["Start offset", (row) => number(row.start), "number.wide"],
    ["End offset", (row) => number(row.tail), "number"],
    ["Follower lag, in entries", (row) => row.behind.map(([node, entries]) => `node ${node}: ${number(entries)}`).join(", ") || null, "wide"],
  ];
  const map = topic.leaders.length > 12 && cells(topic, "map", innerWidth > 700 ? 100 : 40);
  return card("Partitions", legend, map, table(rows, columns), more(partitions.length, "partition", "Partitions with problems are listed first."));
}

/** A search scans all records from `from`. Otherwise the list shows the first records after `from`, or the newest ones. */
function queryOf(topic, { from, until, key, contains, partition, paused, as }) {
  const follow = !paused && !until && (!!key || !!contains || !from);
  const pick = key || contains ? {} : from ? { first: RECORDS_MAX } : { last: RECORDS_MAX, skip: true };
  const query = { topic, from, until, key, contains, partition, ...pick, follow, decode: !as, stale: true };
  return Object.fromEntries(Object.entries(query).filter(([, value]) => value != null && value !== ""));
}

function recordsCard(name, parameters) {
  const query = queryOf(name, parameters);
  const [list, state, foot] = [h("div.entries"), h("span.dim"), h("div")];
  let read, timer;
  /** A search knows its progress in offsets, and a compacted topic has fewer records than those. */
  let unit = "record";
  const setCompacted = (isCompacted) => (unit = isCompacted ? "offset" : "record");
  const begin = (known) => (read = { records: [], found: 0, skipped: 0, ...known });
  begin();

  /** Without an event it only draws again: a list that was held may be free by now. */
  function hear(event, data, id) {
    if (event === "start") begin({ start: id, total: data.records });
    if (event === "record" && data) {
      read.records.push(data);
      read.found++;
    }
    if (event === "skipped") read.skipped += data.records;
    if (event === "unread") read.failure = data.error;
    read.id = id ?? read.id;
    read.hasEnded ||= event === "end";
    if (read.records.length > 10 * RECORDS_MAX) keepShown();
    timer ??= setTimeout(draw, read.isBusy ? REDRAW_BUSY_MS : REDRAW_MS);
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
    if (!holds) arrange(list, read.records.map((record) => (record.element ??= line(record, parameters.as))));
    const order = query.first ? "oldest first" : "newest first";
    const live = holds ? "paused while you read" : query.follow && !read.failure && "live";
    patch(state, [order, live, read.skipped > 0 && `${number(read.skipped)} skipped: too fast to show`].filter(Boolean).join(" · "));
    patch(foot, read.failure ? h("p.remark.grave", read.failure) : remark(summary()));
  }

  function summary() {
    if (!read.start) return "Reading…";
    const offsets = (id) => sum(id.split("~")[0].split(",").map(Number));
    const passed = offsets(read.id) - offsets(read.start);
    const found = `${number(read.found)} found${read.found > RECORDS_MAX ? `, showing the newest ${RECORDS_MAX}` : ""}`;
    if (query.key || query.contains) return `Searched ${number(passed)} of ${counted(Math.max(passed, read.total), unit)}: ${found}.`;
    const { as, partition } = parameters;
    const turn = (text, place) => h("a", { href: href("topics", name, { as, partition, paused: "1", ...place }) }, text);
    if (!read.hasEnded) return read.records.length || read.total ? null : "No records yet.";
    return [`${counted(read.records.length, "record")}.`, turn("Earlier", { until: read.start }), turn("Later", { from: read.id })];
  }

  const fields = [["From", "from", "10m, date, offset"], ["Key", "key", "any"], ["Value contains", "contains", "text"], ["Partition", "partition", "all"]];
  const columns = h("div.columns", ["Time, UTC", "Partition/offset", "Key", "Value"].map((title) => h("span", title)));
  return { element: card("Records", state, controls("topics", name, parameters, fields), columns, list, foot), query, hear, setCompacted };
}

const schemaNote = (part, decoded) =>
  decoded && h("span.dim", `${part} schema: ${decoded.schema_id ?? "unknown"}${decoded.error ? `, not decoded: ${decoded.error}` : ""}${decoded.doubt ? `, ${decoded.doubt}` : ""}\n`);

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
  const buttons = () => [value && copyValueButton(value, record.value), copyButton("Copy record as JSON", JSON.stringify(stored))];
  return entry([...place, key && brief(key, as), brief(value, as)], contents, buttons);
}
