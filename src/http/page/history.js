// Rates, latencies and lag trends, computed from successive updates since the page was opened, and the list of events.

import { counted, sum } from "./dom.js";

/** The time windows of charts, rates, latencies and lag trends. */
export const PAST_MS = 120_000;
const RATE_MS = 2500;
const LATENCY_MS = 10_000;
const GROWTH_MS = 30_000;
const EVENTS_MAX = 200;

/** `{time, ...figures}`, oldest first. */
export const points = [];
/** Events that the page derives itself, as `{time, text, tone}`, newest first. */
const events = [];

let looks = [];
/** The last leader of each partition, also while it has none. */
let leaders = new Map();
/** `[time, records]` of each lag. */
let behind = new Map();

export const hasAllLags = (look) => look.has_all_groups && look.lags.every((lag) => !lag.silent_partitions);

export function forget() {
  looks = [];
  leaders = new Map();
  behind = new Map();
  points.length = events.length = 0;
}

/** Stores an update, and adds to it the `rates` of each node and of the cluster, and the `growth` of each lag. */
export function remember(look) {
  const before = looks.at(-1);
  if (before) events.unshift(...happened(before, look).map(([text, tone]) => ({ time: look.time_ms, text, tone })).reverse());
  events.splice(EVENTS_MAX);
  const lastLeaders = ({ name, leaders: now }) => [name, now.map((node, partition) => node || leaders.get(name)?.[partition])];
  leaders = new Map(look.topics.map(lastLeaders));

  looks = looks.filter((old) => old.time_ms > look.time_ms - LATENCY_MS);
  const recent = looks.find((old) => old.time_ms > look.time_ms - RATE_MS) ?? looks.at(-1);
  for (const node of look.nodes) node.rates = rates([node], look, recent, looks[0]);
  // The nodes that a minority cannot reach may be doing all the work.
  look.rates = rates(look.stale_ms == null ? look.nodes : [], look, recent, looks[0]);
  addGrowth(look);
  // The first look of a stream has no rates of topics, and each view begins a new stream.
  const topics = new Map(looks.at(-1)?.topics.map((topic) => [topic.name, topic]));
  for (const topic of look.topics.filter((topic) => topic.records != null && look.stale_ms == null)) {
    for (const rate of ["records_second", "bytes_second"]) topic[rate] ??= topics.get(topic.name)?.[rate];
  }
  looks.push(look);

  points.push({ time: look.time_ms, ...look.rates, behind: hasAllLags(look) ? sum(look.lags.map((lag) => lag.records)) : NaN });
  while (points[0].time < look.time_ms - PAST_MS) points.shift();
}

/** Covers the nodes that reported their counters both times and did not restart in between. */
function rates(nodes, look, recent, oldest) {
  const pairs = (old) =>
    nodes
      .map(({ id, work }) => [work, old?.nodes.find((node) => node.id === id)?.work])
      .filter(([now, then]) => now && then && now.cpu_us >= then.cpu_us && sum(now.syncs) >= sum(then.syncs));
  const rate = (name) =>
    pairs(recent).length ? sum(pairs(recent).map(([now, then]) => now[name] - then[name])) / ((look.time_ms - recent.time_ms) / 1e3) : NaN;
  const latency = (name, share) => {
    const counts = [...look.bounds_us, Infinity].map((_, bucket) => sum(pairs(oldest).map(([now, then]) => now[name][bucket] - then[name][bucket])));
    return quantile(counts, look.bounds_us, share) / 1e3;
  };
  return {
    appended: rate("appended_records"),
    appendedBytes: rate("appended_bytes"),
    failed: rate("failed_appends"),
    read: rate("read_records"),
    readBytes: rate("read_bytes"),
    cores: rate("cpu_us") / 1e6,
    p50: latency("appends", 0.5),
    p99: latency("appends", 0.99),
    syncP99: latency("syncs", 0.99),
  };
}

/** As Prometheus estimates it: evenly within its bucket. */
function quantile(counts, bounds, share) {
  let rank = sum(counts) * share;
  for (const [bucket, count] of counts.entries()) {
    const low = bounds[bucket - 1] ?? 0;
    if (count > 0 && rank <= count) return low + (((bounds[bucket] ?? low) - low) * rank) / count;
    rank -= count;
  }
  return NaN;
}

/** A lag falls at each commit and rises between. So its lows are compared: that of the newer half with that of the older. */
function addGrowth({ lags, time_ms: time }) {
  const name = (lag) => `${lag.topic}/${lag.group}`;
  const recent = (lag) => (behind.get(name(lag)) ?? []).filter(([then]) => then > time - GROWTH_MS);
  behind = new Map(lags.map((lag) => [name(lag), lag.silent_partitions ? [] : [...recent(lag), [time, lag.records]]]));
  for (const lag of lags) {
    const past = behind.get(name(lag));
    lag.growth = NaN;
    if (!past.length) continue;
    const half = (time - past[0][0]) / 2;
    const low = (isNewer) => Math.min(...past.filter(([then]) => then > time - half === isNewer).map(([, records]) => records));
    const change = low(true) - low(false);
    // Less than one swing between two commits is no trend.
    const swing = Math.max(0, ...past.slice(1).map(([, records], place) => past[place][1] - records));
    lag.growth = half < GROWTH_MS / 6 ? NaN : change > 0 && change < swing ? 0 : change / (half / 1e3);
  }
}

/** The node's events merged with the page's own, newest first. */
export function recentEvents(look) {
  const ofNode = look.events.map(({ time_ms: time, text, tone }) => ({ time, text, tone }));
  return [...events, ...ofNode].sort((a, b) => b.time - a.time);
}

/** `[text, tone]` for changes that only a poll of the whole cluster reveals. The node does not record these. */
function happened(before, look) {
  const [lost, regained] = [[], []];
  const oldLeaders = new Map(before.topics.map((topic) => [topic.name, topic.leaders]));
  for (const { name, leaders: now } of look.topics) {
    now.forEach((node, partition) => {
      const [old, last] = [oldLeaders, leaders].map((all) => all.get(name)?.[partition]);
      if (old && !node && look.stale_ms == null) lost.push(`${name}/${partition}`);
      if (!old && node && node === last && before.stale_ms == null) regained.push(`${name}/${partition}`);
    });
  }
  const which = (names) => (names.length > 3 ? counted(names.length, "partition") : names.join(", "));
  const lines = [];
  if (lost.length) lines.push([`no leader for ${which(lost)}`, "grave"]);
  if (regained.length) lines.push([`the previous leader of ${which(regained)} is back`]);
  const [oldMembers, members] = [before, look].map(({ lags }) => new Map(lags.map((lag) => [lag.group, lag.members])));
  for (const [group, count] of members) {
    if ((oldMembers.get(group) ?? count) !== count) lines.push([`group ${group} has ${counted(count, "member")}`]);
  }
  if (before.problems.length && !look.problems.length) lines.push(["all is well again", "well"]);
  return lines;
}
