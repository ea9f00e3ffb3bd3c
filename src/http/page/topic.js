// The topic view: metrics, records, consumer groups, partitions and settings.

import { appendRecord, changeSetting } from "./actions.js";
import { actionButton, openAction } from "./dialog.js";
import { card, counted, h, href, number, patch, size, table } from "./dom.js";
import { cells, incompleteGroups, isCurrent, lagsTable, more, nodeName, retention, ROWS_MAX, shares, tile, troubles } from "./parts.js";
import { recordsCard } from "./records.js";
import { settingsCard } from "./settings.js";

export function topicView(name, parameters) {
  const [figures, below] = [h("div.tiles"), h("div.stack")];
  const records = recordsCard(name, parameters);
  const settings = settingsCard("Topic", name, (...setting) => openAction(changeSetting(name, ...setting)));
  const heading = h("div.heading", h("h1", name), actionButton("Append record", "append", () => appendRecord(name)));

  function show(look) {
    const topic = look.topics.find((topic) => topic.name === name);
    const lags = look.lags.filter((lag) => lag.topic === name);
    patch(figures, topic ? tiles(topic) : []);
    const groups = [lags.length > 0 && lagsTable(lags, look), incompleteGroups(look)];
    patch(below, groups.some(Boolean) && card("Consumer groups", null, groups), topic && partitionsCard(topic, look));
    settings.element.hidden = !topic;
    if (topic) settings.refresh();
    if (topic) records.checkTransactions();
    if (look.may.read === false) records.forbid();
    records.noteTopic(topic?.id);
    records.noteCurrent(isCurrent(look));
  }

  const lose = () => records.noteCurrent(false);

  return { title: name, elements: [heading, figures, records.element, below, settings.element], query: records.query, show, hear: records.hear, lose };
}

const tiles = (topic) => [
  tile("Offsets in the log", number(topic.records), topic.mirrored ? "mirrored, and read-only" : `retention: ${retention(topic)}`),
  tile("Offsets appended/s", number(topic.records_second), `${size(topic.bytes_second)}/s`),
  tile(topic.archived_bytes ? "Local size" : "Size", size(topic.bytes), `${size(topic.disk_bytes)} on all disks`),
  ...(topic.archived_bytes ? [tile("Archived", size(topic.archived_bytes), "in the bucket")] : []),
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
