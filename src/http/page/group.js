// The view of a consumer group or share group: lag by topic and partition, members, and their assignments.

import { card, counted, h, link, number, patch, remark, table } from "./dom.js";
import { lagsTable, more, ROWS_MAX } from "./parts.js";

export function groupView(name) {
  const body = h("div.stack");

  function show({ lags, group }) {
    const own = lags.filter((lag) => lag.group === name);
    if (!own.length) return patch(body, card("Topics", null, remark("This group does not exist, or has no committed offsets that you have permission to see.")));
    const silent = card("Members", null, remark("The group coordinator is not responding."));
    patch(body, card("Topics", null, lagsTable(own)), group ? [membersCard(group), group.queues ? queuesCard(group) : positionsCard(group)] : silent);
  }

  return { title: name, elements: [h("h1", h("span.dim", "Group "), name), body], query: { group: name }, show };
}

function membersCard({ state, members }) {
  const columns = [
    ["Client", (member) => member.client, "long"],
    ["Host", (member) => member.host],
    ["Partitions", (member) => number(member.partitions), "number"],
    ["Id", (member) => h("span.dim", member.id), "long.wide"],
  ];
  const rows = members.length ? table(members.slice(0, ROWS_MAX), columns) : remark("The group has no members.");
  return card("Members", h("span.dim", `${counted(members.length, "member")} · ${state}`), rows, more(members.length, "member"));
}

function positionsCard({ positions }) {
  const columns = [
    ["Topic", (row) => link("topics", row.topic), "long"],
    ["Partition", (row) => row.partition, "number"],
    ["Committed offset", (row) => number(row.offset), "number.wide"],
    ["Lag", (row) => number(row.behind), "number"],
    ["Client", (row) => row.client, "long.wide"],
  ];
  const rows = positions.toSorted((a, b) => b.behind - a.behind).slice(0, ROWS_MAX);
  return card("Offsets", h("span.dim", "largest lag first"), table(rows, columns), more(positions.length, "partition"));
}

function queuesCard({ queues, unreachable_topics: unreachable }) {
  const dropped = (count) => (count ? h("span.warn", number(count)) : number(count));
  const columns = [
    ["Topic", (row) => link("topics", row.topic), "long"],
    ["Partition", (row) => row.partition, "number"],
    ["Start offset", (row) => number(row.start), "number.wide"],
    ["Waiting", (row) => number(row.waiting), "number"],
    ["Locked", (row) => number(row.locked), "number"],
    ["Awaiting dead letter", (row) => number(row.failed), "number.wide"],
    ["Rejected", (row) => number(row.rejected), "number"],
    ["Out of deliveries", (row) => number(row.out_of_deliveries), "number"],
    ["Trimmed", (row) => dropped(row.trimmed), "number"],
    ["Compacted", (row) => dropped(row.compacted), "number"],
    ["Skipped", (row) => dropped(row.skipped), "number"],
  ];
  const lag = (row) => row.waiting + row.locked + row.failed;
  const rows = queues.toSorted((a, b) => lag(b) - lag(a)).slice(0, ROWS_MAX);
  const missing = unreachable.length > 0 && remark(`The group may have more queues in these unreachable topics: ${unreachable.join(", ")}.`);
  return card("Queues", h("span.dim", "largest lag first"), table(rows, columns), more(queues.length, "partition"), missing);
}
