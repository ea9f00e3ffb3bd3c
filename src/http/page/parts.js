// Components shared by the views: node names, partition maps, tiles with charts, and the tables of lags.

import { clock, counted, duration, h, link, NOTHING, number, remark, size, sum, table } from "./dom.js";
import { PAST_MS, points } from "./history.js";

/** The row limit of a table. The most important rows come first. */
export const ROWS_MAX = 50;
const HUES = 6;
/** How many topics the row of a group names. */
const TOPICS_NAMED = 3;

const hue = (node) => (node ? `n${(node - 1) % HUES}` : "unled");
export const nodeName = (node, text = `node ${node}`) => h(`span.node.${hue(node)}`, node ? text : h("span.grave", "no leader"));

/** `{short, moving}`: sets of the partitions with a replica that is down, and of those that move. */
export const troubles = (topic) => ({ short: new Set(topic.short), moving: new Set(topic.moves.map((move) => move.partition)) });

/** A path for each class, so that thousands of partitions take a few elements. `boxes` are `[class, x, y, width, height]`. */
function drawing(classes, width, height, label, boxes) {
  const paths = new Map();
  for (const [kind, x, y, w, tall] of boxes) paths.set(kind, `${paths.get(kind) ?? ""}M${x} ${y}h${w}v${tall}h${-w}z`);
  const attributes = { viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none", role: "img", "aria-label": label };
  return h(`svg.cells.${classes}`, attributes, [...paths].map(([kind, d]) => h(`path.${kind}`, { d })));
}

/** How many partitions each node leads; node 0 stands for nobody. */
export function shares(topic) {
  const counts = new Map();
  for (const node of topic.leaders) counts.set(node, (counts.get(node) ?? 0) + 1);
  return [...counts].sort(([a], [b]) => a - b);
}

const described = (topic) => shares(topic).map(([node, count]) => `${node ? `node ${node}` : "nobody"} leads ${count}`).join(", ");

/** A cell for each partition in its leader's hue, `columns` in a row. A bar below it marks it as under-replicated or moving. */
export function cells(topic, classes, columns) {
  const { short, moving } = troubles(topic);
  const boxes = topic.leaders.flatMap((node, partition) => {
    const [x, y] = [(partition % columns) * 12, Math.floor(partition / columns) * 14];
    const mark = moving.has(partition) ? "moving" : short.has(partition) && "short";
    return [[hue(node), x, y + 1, 10, 10], ...(mark ? [[mark, x, y + 12, 10, 1.5]] : [])];
  });
  return drawing(classes, columns * 12, Math.ceil(topic.leaders.length / columns) * 14, described(topic), boxes);
}

/** The same in a table's row. Many partitions become each leader's share. */
export function strip(topic) {
  if (topic.leaders.length <= 12) return cells(topic, "strip", 12);
  let x = 0;
  const width = (count) => (142 * count) / topic.leaders.length;
  const boxes = shares(topic).map(([node, count]) => [hue(node), (x += width(count)) - width(count), 1, width(count), 10]);
  return drawing("strip", 144, 14, described(topic), [...boxes, ["short", 0, 12, width(topic.short.length), 1.5]]);
}

/** A number with a caption, and a chart if `figure` names a series of the history. */
export function tile(title, value, detail, figure) {
  return h("section.card.tile", h("h2", title), h("b", value), h("small", detail), figure && spark(figure));
}

function spark(figure) {
  const shown = points.filter((point) => Number.isFinite(point[figure]));
  const top = Math.max(...shown.map((point) => point[figure])) || 1;
  const span = Math.min(PAST_MS, Math.max(15_000, points.at(-1).time - points[0].time));
  const x = (point) => (100 - ((points.at(-1).time - point.time) / span) * 100).toFixed(1);
  const line = shown.map((point) => `${x(point)} ${(31 - (point[figure] / top) * 26).toFixed(1)}`).join("L");
  const paths = line && [h("path.area", { d: `M${line}V32H${x(shown[0])}z` }), h("path.line", { d: `M${line}` })];
  const grid = h("path.grid", { d: "M0 0V32H100V0M50 0V32" });
  const chart = h("svg.spark", { viewBox: "0 0 100 32", preserveAspectRatio: "none", "aria-hidden": true }, grid, paths || null);
  return [chart, h("div.axis", { title: "UTC" }, [span, span / 2, 0].map((ago) => h("time", clock(points.at(-1).time - ago))))];
}

export function retention({ compacted, retention_ms: ms, retention_bytes: bytes }) {
  return [compacted && "compacted", ms != null && duration(ms), bytes != null && size(bytes)].filter(Boolean).join(", ") || "unlimited";
}

/** False if the node has no majority, or the stream from it is lost: its figures may then be old. */
export const isCurrent = (look) => look.stale_ms == null && !look.is_lost;

export const incompleteGroups = (look) => look.has_all_groups === false && remark("Further consumer groups are unknown: their nodes cannot be reached.");

function trend({ records, growth, members, silent_partitions: silent }) {
  if (silent) return null;
  if (!records) return h("span.dim", "up to date");
  if (Number.isNaN(growth)) return null;
  if (growth >= 1) return h("span.warn", `grows by ${number(growth)}/s`);
  if (growth <= -1) return `catches up in ${duration((records / -growth) * 1e3)}`;
  return h("span.dim", members ? "steady" : "no members");
}

/** A lag that leaves out unreachable partitions is a lower bound. */
export function lagAmount({ records, silent_partitions: silent }) {
  if (!silent) return number(records);
  return h("span.warn", { title: `without ${counted(silent, "unreachable partition")}` }, records ? `at least ${number(records)}` : "unknown");
}

/** The lag of one group in all its `topics`, which come largest first. */
export function totalLag(lags) {
  const total = (field) => sum(lags.map((lag) => lag[field]));
  const topics = lags.toSorted((a, b) => b.records - a.records).map((lag) => lag.topic);
  return { ...lags[0], topics, records: total("records"), growth: total("growth"), silent_partitions: total("silent_partitions") };
}

function topicLinks({ topic, topics = [topic] }) {
  const links = topics.slice(0, TOPICS_NAMED).map((name, place) => [place > 0 && ", ", link("topics", name)]);
  return [links, topics.length > TOPICS_NAMED && h("span.dim", ` and ${number(topics.length - TOPICS_NAMED)} more`)];
}

/** The rows are lags in one topic, or totals of groups. The largest comes first, and an unknown one before a known zero. */
export function lagsTable(lags, look) {
  const rows = lags.toSorted((a, b) => b.records - a.records || b.silent_partitions - a.silent_partitions);
  const columns = [
    ["Group", (lag) => [link("groups", lag.group), lag.is_share && h("span.dim", " share group")], "long"],
    [lags[0]?.topics ? "Topics" : "Topic", topicLinks, "long"],
    ["Members", (lag) => number(lag.members), "number.wide"],
    ["Lag in offsets", lagAmount, "number"],
    ["Trend", (lag) => (isCurrent(look) ? h("span.trend", trend(lag) ?? NOTHING) : null), "wide"],
  ];
  return [table(rows.slice(0, ROWS_MAX), columns), more(rows.length, lags[0]?.topics ? "group" : "row")];
}

/** One total for each group. */
export function groupTotals(lags) {
  const groups = new Map(lags.map((lag) => [lag.group, []]));
  for (const lag of lags) groups.get(lag.group).push(lag);
  return [...groups.values()].map(totalLag);
}

export const more = (count, thing, advice = "") => count > ROWS_MAX && h("p.remark", `And ${counted(count - ROWS_MAX, `more ${thing}`)}. ${advice}`);
