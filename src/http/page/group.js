// The view of a consumer group or share group: lag by topic and partition, members, failed records and settings.

import { requeue, resetGroup } from "./actions.js";
import { ask } from "./connection.js";
import { actionButton } from "./dialog.js";
import { card, counted, h, href, link, moment, number, parametersOf, patch, remark, sentence, table } from "./dom.js";
import { loaded } from "./loaded.js";
import { lagsTable, more, ROWS_MAX } from "./parts.js";
import { literal } from "./records.js";
import { settingsCard } from "./settings.js";

const LETTER_PREFIX = "__dlq.errors.";

export function groupView(name) {
  const [body, settings] = [h("div.stack"), settingsCard("Group", name)];
  const letterTopic = () => settings.valueOf("errors.deadletterqueue.topic.name");
  const letters = loaded(() => newestLetters(name, letterTopic()), lettersTable);
  const [reset, sendBack] = [actionButton("Reset offsets", "reset", () => resetGroup(name, topics)), actionButton("Send back to the queue", "requeue", () => requeue(name))];
  const failed = card("Failed records", sendBack, letters.element);
  let topics;
  reset.hidden = failed.hidden = true;

  function show({ lags, group }) {
    const own = lags.filter((lag) => lag.group === name);
    topics = own.map((lag) => lag.topic);
    reset.hidden = !own.length;
    sendBack.hidden = !letterTopic() && !group?.queues?.some((queue) => queue.failed > 0);
    failed.hidden = letterTopic() == null || !own.some((lag) => lag.is_share);
    settings.refresh();
    if (!failed.hidden) letters.refresh();
    if (!own.length) return patch(body, card("Topics", null, remark("This group does not exist, or has no committed offsets that you have permission to see.")));
    const silent = card("Members", null, remark("The group coordinator is not responding."));
    patch(body, card("Topics", null, lagsTable(own)), group ? [membersCard(group), group.queues ? queuesCard(group) : positionsCard(group)] : silent);
  }

  const heading = h("div.heading", h("h1", h("span.dim", "Group "), name), reset);
  return { title: name, elements: [heading, body, failed, settings.element], query: { group: name }, show };
}

async function newestLetters(group, topic) {
  if (!topic) return {};
  const where = `headers.${LETTER_PREFIX}group = ${literal(group)}`;
  const text = await (await ask(`topics/${encodeURIComponent(topic)}/records?${parametersOf({ last: 20, where })}`)).text();
  const letters = text.split("\n").filter(Boolean).map((line) => JSON.parse(line));
  if (letters.at(-1)?.error) throw new Error(letters.at(-1).error);
  return { topic, where, letters: letters.reverse().sort((a, b) => b.timestamp - a.timestamp) };
}

function lettersTable({ topic, where, letters }) {
  if (!topic) return remark(sentence("Failed records get no dead letters. To copy them to a topic, run `balsa consumers alter GROUP --dead-letters TOPIC`."));
  const header = (letter, name) => letter.headers.find(({ key }) => key === LETTER_PREFIX + name)?.value;
  const job = (topic, partition, from) => h("a", { href: href("topics", topic, { partition, from }) }, `${topic}/${partition} at ${from}`);
  const columns = [
    ["Failed at, UTC", (letter) => moment(letter.timestamp), "wide"],
    ["Record", (letter) => job(...["topic", "partition", "offset"].map((name) => header(letter, name))), "long"],
    ["Deliveries", (letter) => header(letter, "delivery.count"), "number.wide"],
    ["Reason", (letter) => header(letter, "reason") ?? header(letter, "message"), "long"],
  ];
  const all = h("a", { href: href("topics", topic, { where }) }, "All its dead letters");
  return [letters.length > 0 && table(letters, columns), remark(`The group has ${number(letters.length)} of the newest letters in ${topic}.`, all)];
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
    ["Lag in offsets", (row) => number(row.behind), "number"],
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
