// The view of a consumer group or share group: lag by topic and partition, members, failed records and settings.

import { requeue, resetGroup } from "./actions.js";
import { call } from "./connection.js";
import { actionButton } from "./dialog.js";
import { card, counted, h, link, number, parametersOf, patch, remark, table } from "./dom.js";
import { lettersTable } from "./letters.js";
import { loaded } from "./loaded.js";
import { isCurrent, lagAmount, lagsTable, more, ROWS_MAX, totalLag } from "./parts.js";
import { settingsCard } from "./settings.js";

export function groupView(name) {
  const [body, settings] = [h("div.stack"), settingsCard("Group", name)];
  const letterTopic = () => settings.valueOf("errors.deadletterqueue.topic.name");
  const letters = loaded(() => call(`DeadLetters?${parametersOf({ name })}`), (listed) => lettersTable(name, listed));
  const [reset, sendBack] = [actionButton("Reset offsets", "reset", () => resetGroup(name, topics)), actionButton("Send back to the queue", "requeue", () => requeue(name))];
  const failed = card("Failed records", sendBack, letters.element);
  let topics;
  reset.hidden = failed.hidden = true;

  function show(look) {
    const { lags, group } = look;
    const own = lags.filter((lag) => lag.group === name);
    topics = own.map((lag) => lag.topic);
    reset.hidden = !own.length;
    sendBack.hidden = !letterTopic() && !group?.queues?.some((queue) => queue.failed > 0);
    failed.hidden = letterTopic() == null || !own.some((lag) => lag.is_share);
    settings.refresh();
    if (!failed.hidden) letters.refresh();
    if (!own.length) return patch(body, card("Topics", null, remark(whyMissing(look))));
    const silent = card("Members", null, remark("The group coordinator is not responding."));
    const total = h("span.dim", "total lag: ", lagAmount(totalLag(own)));
    patch(body, card("Topics", total, lagsTable(own, look)), group ? [membersCard(group), group.queues ? queuesCard(group) : positionsCard(group)] : silent);
  }

  const heading = h("div.heading", h("h1", h("span.dim", "Group "), name), reset);
  return { title: name, elements: [heading, body, failed, settings.element], query: { group: name }, show };
}

function whyMissing(look) {
  if (look.has_all_groups === false || !isCurrent(look)) return "This group is unknown: its nodes cannot be reached.";
  return "This group does not exist, or has no committed offsets that you have permission to see.";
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
    ["Lag in offsets", (row) => (row.behind == null ? h("span.warn", "unknown") : number(row.behind)), "number"],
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
    ["Failed, in the queue", (row) => number(row.failed), "number.wide"],
    ["Rejected", (row) => number(row.rejected), "number"],
    ["Out of deliveries", (row) => number(row.out_of_deliveries), "number"],
    ["Trimmed", (row) => dropped(row.trimmed), "number"],
    ["Compacted", (row) => dropped(row.compacted), "number"],
    ["Skipped", (row) => dropped(row.skipped), "number"],
  ];
  const lag = (row) => row.waiting + row.locked + row.failed;
  const rows = queues.toSorted((a, b) => lag(b) - lag(a)).slice(0, ROWS_MAX);
  const missing = unreachable.length > 0 && remark(`The group may have more queues in these unreachable topics: ${unreachable.join(", ")}.`);
  return card("Queues", h("span.dim", "in offsets, largest lag first"), table(rows, columns), more(queues.length, "partition"), missing);
}
