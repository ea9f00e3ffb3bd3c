// What only several looks at the cluster tell: rates, latencies, and what has happened. It begins when the page is opened.

import { counted, sum } from "./dom.js";

/** How much of the past goes into lines, rates, latencies and the trend of a lag. */
export const PAST_MS = 120_000;
const RATE_MS = 2500;
const LATENCY_MS = 10_000;
const GROWTH_MS = 30_000;
const EVENTS_MAX = 200;

/** `{time, ...figures}`, oldest first. */
export const points = [];
/** `{time, text, tone}`, newest first. */
export const events = [];

let looks = [];
/** The last leader of each partition, also while it has none. */
let leaders = new Map();
/** `[time, records]` of each lag. */
let behind = new Map();

export function forget() {
  looks = [];
  leaders = new Map();
  behind = new Map();
  points.length = events.length = 0;
}

/** Takes in a look, and adds to it: `rates` of each node and of the cluster, and the `growth` of each lag. */
export function remember(look) {
  const before = looks.at(-1);
  if (before) events.unshift(...happened(before, look).map(([text, tone]) => ({ time: look.time_ms, text, tone })).reverse());
  events.splice(EVENTS_MAX);
  const lastLeaders = ({ name, leaders: now }) => [name, now.map((node, partition) => node || leaders.get(name)?.[partition])];
  leaders = new Map(look.topics.map(lastLeaders));

  looks = looks.filter((old) => old.time_ms > look.time_ms - LATENCY_MS);
  const recent = looks.find((old) => old.time_ms > look.time_ms - RATE_MS) ?? looks.at(-1);
  for (const node of look.nodes) node.rates = rates([node], look, recent, looks[0]);
  look.rates = rates(look.nodes, look, recent, looks[0]);
  addGrowth(look);
  // The first look of a stream has no rates of topics, and each view begins a new stream.
  const topics = new Map(looks.at(-1)?.topics.map((topic) => [topic.name, topic]));
  for (const topic of look.topics.filter((topic) => topic.records != null)) {
    for (const rate of ["records_second", "bytes_second"]) topic[rate] ??= topics.get(topic.name)?.[rate];
  }
  looks.push(look);

  points.push({ time: look.time_ms, ...look.rates, behind: sum(look.lags.map((lag) => lag.records)) });
  while (points[0].time < look.time_ms - PAST_MS) points.shift();
}

/** Of nodes that told their counters both times, and did not start again between. */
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
  behind = new Map(lags.map((lag) => [name(lag), [...recent(lag), [time, lag.records]]]));
  for (const lag of lags) {
    const past = behind.get(name(lag));
    const half = (time - past[0][0]) / 2;
    const low = (isNewer) => Math.min(...past.filter(([then]) => then > time - half === isNewer).map(([, records]) => records));
    const change = low(true) - low(false);
    // Less than one swing between two commits is no trend.
    const swing = Math.max(0, ...past.slice(1).map(([, records], place) => past[place][1] - records));
    lag.growth = half < GROWTH_MS / 6 ? NaN : change > 0 && change < swing ? 0 : change / (half / 1e3);
  }
}

/** `[text, tone]` for what differs between two looks. Partitions with the same fate share a line. */
function happened(before, look) {
  const lines = [];
  const compare = (key, old, now, changed) => {
    const [olds, nows] = [old, now].map((things) => new Map(things.map((thing) => [thing[key], thing])));
    for (const name of new Set([...olds.keys(), ...nows.keys()])) changed(name, olds.get(name), nows.get(name));
  };
  compare("id", before.nodes, look.nodes, (id, old, now) => {
    if (!old || !now) lines.push([`node ${id} ${now ? "has joined" : "was removed"}`]);
    else if (old.state !== now.state) lines.push([`node ${id} is ${now.state}`, now.state === "up" ? "well" : "grave"]);
    else if (old.version !== now.version) lines.push([`node ${id} runs ${now.version}`]);
  });
  // In a fate, # stands for its partitions.
  const fates = new Map();
  const note = (fate, place) => (fates.get(fate) ?? fates.set(fate, []).get(fate)).push(place);
  compare("name", before.topics, look.topics, (name, old, now) => {
    if (!old || !now) return lines.push([`topic ${name} was ${now ? "created" : "deleted"}`]);
    now.leaders.forEach((node, partition) => {
      const last = leaders.get(name)?.[partition];
      if (!last || node === old.leaders[partition]) return;
      const fate = node === last ? `node ${node} leads # again` : `node ${node} takes # over from node ${last}`;
      note(node ? fate : "no leader for #", `${name}/${partition}`);
    });
    compare("partition", old.moves, now.moves, (partition, was, is) => {
      if (!was || !is) note(is ? `moving # to nodes ${is.to.join(", ")}` : "done moving #", `${name}/${partition}`);
    });
  });
  for (const [fate, places] of fates) {
    const which = places.length > 3 ? counted(places.length, "partition") : places.join(", ");
    lines.push([fate.replace("#", which), fate.startsWith("no leader") && "grave"]);
  }
  compare("group", before.lags, look.lags, (group, old, now) => {
    if (old && now && old.members !== now.members) lines.push([`group ${group} has ${counted(now.members, "member")}`]);
  });
  if (before.problems.length && !look.problems.length) lines.push(["all is well again", "well"]);
  return lines;
}
