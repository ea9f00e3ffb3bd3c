// The cluster view: load, nodes, topics, consumer groups and recent events.

import { createTopic } from "./actions.js";
import { actionButton } from "./dialog.js";
import { card, counted, duration, h, link, NOTHING, number, patch, remark, sentence, size, sum, table, when } from "./dom.js";
import { hasAllLags, recentEvents } from "./history.js";
import { groupTotals, incompleteGroups, lagsTable, more, nodeName, retention, ROWS_MAX, strip, tile } from "./parts.js";

export function clusterView() {
  const [load, nodes, topics, count, consumers, recent] = ["div.tiles", "div", "div", "span.dim", "div", "div"].map((kind) => h(kind));
  const filter = h("input", { type: "search", placeholder: "Filter", "aria-label": "Filter topics and consumer groups" });
  let last;
  filter.oninput = () => last && show(last);

  function show(look) {
    last = look;
    const fits = (...names) => names.some((name) => name.toLowerCase().includes(filter.value.toLowerCase()));
    load.hidden = !look.is_whole;
    patch(load, tiles(look));
    patch(nodes, card("Nodes", null, nodesTable(look)));
    patch(count, `${number(look.topics.length)}, with ${counted(sum(look.topics.map((topic) => topic.leaders.length)), "partition")}`);
    patch(topics, topicsTable(look, look.topics.filter((topic) => fits(topic.name))));
    const groups = groupTotals(look.lags).filter(({ group, topics }) => fits(group, ...topics));
    const none = look.lags.length ? remark("No consumer group matches the filter.") : look.has_all_groups !== false && remark("There are no consumer groups yet.");
    patch(consumers, card("Consumer groups", null, groups.length ? lagsTable(groups, look) : none, incompleteGroups(look)));
    patch(recent, card("Events", h("span.dim", "UTC"), eventsList(look)));
  }

  const tables = h("div.stack", nodes, card("Topics", [count, actionButton("Create topic", "create", createTopic), filter], topics), consumers);
  return { title: "Cluster", elements: [load, h("div.split", tables, recent)], show };
}

function tiles(look) {
  const { rates, lags } = look;
  const behind = sum(lags.map((lag) => lag.records));
  const total = hasAllLags(look) ? number(behind) : behind ? `at least ${number(behind)}` : "unknown";
  const failed = rates.failed > 0 && h("span.grave", `, ${number(rates.failed)} failures/s`);
  const groups = new Set(lags.filter((lag) => lag.records).map((lag) => lag.group));
  return [
    tile("Records appended/s", number(rates.appended), [`${size(rates.appendedBytes)}/s`, failed], "appended"),
    tile("Records read/s", number(rates.read), `${size(rates.readBytes)}/s`, "read"),
    tile("Append latency, p99", duration(rates.p99), rates.p50 ? `median ${duration(rates.p50)}` : look.stale_ms == null && "no recent appends", "p99"),
    tile("Consumer lag", total, groups.size ? `offsets, in ${counted(groups.size, "group")}` : "offsets", "behind"),
  ];
}

function nodesTable(look) {
  const since = ({ since_ms: ms, is_exact: isExact }) =>
    h("span.dim", { title: `for ${isExact ? "" : "at least "}${duration(look.time_ms - ms)}` }, ` since ${isExact ? "" : "before "}${when(ms, look.time_ms)}`);
  const state = ({ state, mark, down, may_be_running: mayBeRunning }) =>
    [h(state === "up" ? "span.well" : "b.grave", mayBeRunning ? "unreachable" : state), state !== "up" && down && since(down), mark && h("span.warn", `, ${mark}`)];
  const disk = ({ work }) => {
    const tone = work?.free_bytes <= work?.reserve_bytes ? "grave" : work?.free_bytes < 2 * work?.reserve_bytes ? "warn" : "";
    return h(`span.${tone}`, size(work?.free_bytes));
  };
  const columns = [
    ["Node", (node) => nodeName(node.id, node.id)],
    ["Address", (node) => node.address, "wide"],
    look.nodes.some((node) => node.zone) && ["Zone", (node) => node.zone ?? NOTHING],
    ["State", state],
    ["Leader of", (node) => [number(node.leads), h("span.dim", ` / ${number(node.replicas)}`)], "number"],
    look.is_whole && ["Appends/s", (node) => number(node.rates.appended), "number.wide"],
    look.is_whole && ["Sync p99", (node) => duration(node.rates.syncP99), "number.wide"],
    look.is_whole && ["Disk free", disk, "number"],
    look.is_whole && ["CPU", ({ rates }) => (rates.cores >= 0 ? `${Math.round(rates.cores * 100)}%` : NOTHING), "number.wide"],
    look.is_whole && ["Memory", (node) => size(node.work?.resident_bytes), "number.wide"],
    ["Version", (node) => h("span.dim", node.version || NOTHING), "wide"],
  ];
  return table(look.nodes, columns.filter(Boolean));
}

/** If there are too many topics, shows those with a leaderless partition and the busiest ones. */
function topicsTable(look, topics) {
  if (!look.topics.length) {
    return remark(sentence(look.is_whole ? "There are no topics yet. Create one with `balsa topic create NAME`." : "There are no topics that you have permission to see."));
  }
  const weight = (topic) => (topic.leaders.includes(0) ? 1e15 : topic.records_second ?? 0);
  const shown = new Set(topics.toSorted((a, b) => weight(b) - weight(a)).slice(0, ROWS_MAX));
  const columns = [
    ["Topic", ({ name, mirrored }) => (name.startsWith(":") ? h("span.dim", { title: "Internal topic" }, name) : [link("topics", name), mirrored && h("span.dim", " mirrored")]), "long"],
    ["Partitions, by leader", (topic) => [h("span.count", number(topic.leaders.length)), strip(topic)]],
    ["Offsets", (topic) => number(topic.records), "number.wide"],
    ["Offsets/s", (topic) => number(topic.records_second), "number"],
    ["Size", (topic) => size(topic.bytes), "number.wide"],
    ["Retention", (topic) => h("span.dim", topic.name.startsWith(":") ? NOTHING : retention(topic)), "wide"],
  ];
  return [table(topics.filter((topic) => shown.has(topic)), columns), more(topics.length, "topic", "Use the filter to find them.")];
}

function eventsList(look) {
  const events = recentEvents(look);
  if (!events.length) return remark("No events yet. Leader changes, partition moves, node failures, slow disks and bad links appear here.");
  const line = ({ time, text, tone }) => h("li", h("time", when(time, look.time_ms)), h(`span.${tone || ""}`, text));
  return h("ol.events", { tabindex: 0, "aria-label": "Events" }, events.map(line));
}
