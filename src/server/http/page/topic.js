// One topic: its figures, its records, its partitions and its consumers.

import { card, counted, h, href, moment, number, patch, remark, size, sum, table } from "./dom.js";
import { arrange, brief, controls, entry, fromBase64, fromText, isHeld, whole } from "./entries.js";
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
    patch(below, lags.length > 0 && card("Consumers", null, lagsTable(lags)), topic && partitionsCard(topic, look.partitions));
    records.hear();
  }

  return { title: name, elements: [h("h1", name), figures, records.element, below], query: records.query, show, hear: records.hear };
}

const tiles = (topic) => [
  tile("Records", number(topic.records), `kept ${retention(topic)}`),
  tile("Records appended/s", number(topic.records_second), `${size(topic.bytes_second)}/s`),
  tile("Size", size(topic.bytes), `${size(topic.disk_bytes)} on all disks`),
  tile("Partitions", number(topic.leaders.length), `with ${counted(topic.replication, "replica")} each`),
];

/** Those in trouble first. Without the right to describe the cluster there are no offsets. */
function partitionsCard(topic, partitions) {
  const { short, moving } = troubles(topic);
  const weight = ({ partition, behind }) => (topic.leaders[partition] ? 0 : 8) + 4 * moving.has(partition) + 2 * short.has(partition) + (behind.length > 0);
  const rows = partitions.length > ROWS_MAX ? partitions.toSorted((a, b) => weight(b) - weight(a)).slice(0, ROWS_MAX) : partitions;
  const replicas = ({ partition, replicas }) => {
    const move = topic.moves.find((move) => move.partition === partition);
    return [h(short.has(partition) ? "span.warn" : "span", replicas.join(", ")), move && ` → ${move.to.join(", ")}`];
  };
  const legend = h("span.legend", shares(topic).map(([node, count]) => h("span", nodeName(node), `: ${number(count)}`)));
  const columns = [
    ["Partition", ({ partition }) => h("a", { href: href("topics", topic.name, { partition: `${partition}` }) }, partition)],
    ["Leader", ({ partition }) => nodeName(topic.leaders[partition])],
    ["Term", (row) => row.term, "number.wide"],
    ["Replicas", replicas],
    ["Start", (row) => number(row.start), "number.wide"],
    ["Tail", (row) => number(row.tail), "number"],
    ["Followers behind, in entries", (row) => row.behind.map(([node, entries]) => `node ${node} by ${number(entries)}`).join(", ") || null, "wide"],
  ];
  const map = topic.leaders.length > 12 && cells(topic, "map", innerWidth > 700 ? 100 : 40);
  return card("Partitions", legend, map, table(rows, columns), more(partitions.length, "partition", "Those in trouble come first."));
}

/** What the node is asked for. A key is searched from the beginning; a place shows what follows it; else the newest. */
function queryOf(topic, { from, until, key, partition, paused }) {
  const follow = !paused && !until && (!!key || !from);
  const pick = key ? {} : from ? { first: RECORDS_MAX } : { last: RECORDS_MAX, skip: true };
  const query = { topic, from, until, key, partition, ...pick, follow, stale: true };
  return Object.fromEntries(Object.entries(query).filter(([, value]) => value != null && value !== ""));
}

function recordsCard(name, parameters) {
  const query = queryOf(name, parameters);
  const [list, state, foot] = [h("div.entries"), h("span.dim"), h("div")];
  let read, timer;
  const begin = (known) => (read = { records: [], skipped: 0, ...known });
  begin();

  /** Without an event it only draws again: a list that was held may be free by now. */
  function hear(event, data, id) {
    if (event === "start") begin({ start: id, total: data.records });
    if (event === "record" && data) read.records.push(data);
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
    const live = holds ? "held while you read" : query.follow && !read.failure && "live";
    patch(state, [order, live, read.skipped > 0 && `${number(read.skipped)} came too fast to show`].filter(Boolean).join(" · "));
    patch(foot, read.failure ? h("p.remark.grave", read.failure) : remark(summary()));
  }

  function summary() {
    if (!read.start) return "Reading…";
    const offsets = (id) => sum(id.split("~")[0].split(",").map(Number));
    const passed = offsets(read.id) - offsets(read.start);
    if (query.key) return `Searched ${number(passed)} of ${counted(Math.max(passed, read.total), "record")}${read.records.length ? "" : ", and found none"}.`;
    const { as, partition } = parameters;
    const turn = (text, place) => h("a", { href: href("topics", name, { as, partition, paused: "1", ...place }) }, text);
    if (!read.hasEnded) return read.records.length || read.total ? null : "No record yet.";
    return [`${counted(read.records.length, "record")}.`, turn("Earlier", { until: read.start }), turn("Later", { from: read.id })];
  }

  const fields = [["From", "from", "10m, date, offset"], ["Key", "key", "any"], ["Partition", "partition", "all"]];
  const columns = h("div.columns", ["Time, UTC", "Partition/offset", "Key", "Value"].map((title) => h("span", title)));
  return { element: card("Records", state, controls("topics", name, parameters, fields), columns, list, foot), query, hear };
}

function line(record, as) {
  const bytes = (text, encoding) => (text == null ? null : encoding ? fromBase64(text) : fromText(text));
  const [key, value] = [record.key, record.value].map((text) => bytes(text, record.encoding));
  const labelled = (label, content) => [h("span.dim", `${label}:${as === "bytes" ? "\n" : " "}`), whole(content, as === "bytes" ? as : "text"), "\n"];
  const headers = () => (record.headers ?? []).map((header) => labelled(`header ${header.key}`, bytes(header.value, header.encoding)));
  const created = h("span.dim", `created: ${moment(record.create_time ?? record.timestamp)}\n`);
  const place = [h("span.dim", moment(record.timestamp)), h("span.dim", `${record.partition}/${record.offset}`)];
  return entry([...place, key && brief(key, as), brief(value, as)], () => [created, key && labelled("key", key), headers(), as === "bytes" ? labelled("value", value) : whole(value, as)]);
}
