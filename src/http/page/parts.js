// Components shared by the views: node names, partition maps, tiles with charts, and the lag table.

import { clock, counted, duration, h, link, number, size, table } from "./dom.js";
import { PAST_MS, points } from "./history.js";

/** The row limit of a table. The most important rows come first. */
export const ROWS_MAX = 50;
const HUES = 6;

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

function trend({ records, growth, members, silent_partitions: silent }) {
  if (silent) return null;
  if (!records) return h("span.dim", "up to date");
  if (Number.isNaN(growth)) return null;
  if (growth >= 1) return h("span.warn", `grows by ${number(growth)}/s`);
  if (growth <= -1) return `catches up in ${duration((records / -growth) * 1e3)}`;
  return h("span.dim", members ? "steady" : "no members");
}

/** Largest lag first. */
export function lagsTable(lags) {
  const silent = (lag) => lag.silent_partitions > 0 && h("span.warn", ` + ${counted(lag.silent_partitions, "unreachable partition")}`);
  return table(lags.toSorted((a, b) => b.records - a.records).slice(0, ROWS_MAX), [
    ["Group", (lag) => [link("groups", lag.group), lag.is_share && h("span.dim", " share group")], "long"],
    ["Topic", (lag) => link("topics", lag.topic), "long"],
    ["Members", (lag) => number(lag.members), "number.wide"],
    ["Lag in offsets", (lag) => [number(lag.records), silent(lag)], "number"],
    ["Trend", trend, "wide"],
  ]);
}

export const more = (count, thing, advice = "") => count > ROWS_MAX && h("p.remark", `And ${counted(count - ROWS_MAX, `more ${thing}`)}. ${advice}`);
