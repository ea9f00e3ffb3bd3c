// The actions on topics and groups. Each returns a description for `openAction`.

import { call, json } from "./connection.js";
import { area, checkedPairs, DIGITS, input, pairs, select } from "./dialog.js";
import { counted, duration, h, href, link, parametersOf, sum, table } from "./dom.js";
import { jsonMistake } from "./json-syntax.js";
import { more, ROWS_MAX } from "./parts.js";
import { resumedLimits, retentionPreview } from "./retention.js";
import { readable } from "./settings.js";
import { command } from "./shell.js";

const repeated = (option, text) => pairs(text).map((pair) => [option, pair.join("=")]);

export const createTopic = () => ({
  title: "Create a topic",
  label: "Create",
  fields: [
    input("Name", "topic", { required: true }),
    input("Partitions", "partitions", { ...DIGITS, placeholder: "1" }),
    input("Replicas", "replication", { ...DIGITS, placeholder: "3, or all nodes if there are fewer" }),
    area("Settings, one per line", "settings", "", { rows: 2, placeholder: "retention.ms=7d\nretention.bytes=10GB" }),
  ],
  equivalent: ({ topic, partitions, replication, settings }) =>
    command("topic create", [topic.trim()], ["partitions", partitions], ["replication", replication], ...repeated("config", settings)),
  async run({ topic, partitions, replication, settings }) {
    const named = checkedPairs(settings).map(([name, value]) => ({ name, value }));
    const use_default_retention = !named.some(({ name }) => name === "retention.ms");
    const { name, retention } = await call("CreateTopic", { name: topic.trim(), partitions: +partitions, replication: +replication, settings: named, use_default_retention });
    return ["Created ", link("topics", name), ".", retention?.age_ms && ` Its records are deleted after ${duration(+retention.age_ms)}.`];
  },
});

/** The node refuses the change if the topic's settings are no longer those of the preview. */
export function changeSetting(topic, name, before, whyIgnored) {
  /** The value of the last preview, the parameters that confirm it, and the settings that must come with it. */
  let previewed;
  const shown = (value) => [value || "empty", readable({ name, value }) && `(${readable({ name, value })})`].filter(Boolean).join(" ");
  const ignored = whyIgnored && h("p.warn", `This setting has no effect: ${whyIgnored}.`);
  const decidesRetention = /^(retention\.|cleanup\.policy)/.test(name);
  const deletes = /retention|compaction/.test(name) && h("p.warn", "This setting decides which records are deleted. Deleted records cannot be brought back.");
  const units = name.endsWith(".ms") ? "Milliseconds, or a duration such as 7d or 1h30m." : name.endsWith("bytes") && "Bytes, or a size such as 10GB or 512MiB.";
  const highest = name === "max.message.bytes" ? " At most 16 MiB is in effect." : "";
  return {
    title: `Change ${name} of ${topic}`,
    label: "Change",
    fields: [input(name, "value", { value: before, placeholder: "empty restores the default" }), units && h("small", units + highest)],
    equivalent({ value }) {
      const others = previewed?.value === value ? previewed.resumed.map((limit) => ["config", `${limit.name}=${limit.value}`]) : [];
      return command("topic alter", [topic], value.trim() ? ["config", `${name}=${value.trim()}`] : ["delete-config", name], ...others);
    },
    async preview({ value }) {
      const asked = { name: topic, setting: name, value: value.trim() };
      const { before, after, state } = await call(`Preview?${parametersOf({ ...asked, call: "AlterTopic" })}`);
      previewed = { value, parameters: parametersOf({ ...asked, state }), resumed: name === "cleanup.policy" ? resumedLimits(before, after) : [] };
      const question = h("p", `Change ${name} from ${shown(before.values[name])} to ${asked.value ? "" : "its default, "}${shown(after.values[name])}?`);
      return [question, decidesRetention ? await retentionPreview(topic, before, after) : deletes, ignored];
    },
    async run({ value }) {
      await call(`AlterTopic?${previewed.parameters}`, { name: topic, settings: [{ name, value: value.trim() || undefined }, ...previewed.resumed] });
      return "Changed.";
    },
  };
}

export function appendRecord(topic) {
  /** The idempotency key of each request that was sent. */
  const keys = new Map();
  const asJson = (name, text) => {
    const mistake = jsonMistake(text);
    if (mistake) throw new Error(`With a schema, the ${name} must be JSON. ${mistake}`);
    return text;
  };
  return {
    title: `Append a record to ${topic}`,
    label: "Append",
    retry: "Press Append again: the record is not appended twice.",
    fields: [
      area("Value", "value", "", { rows: 5 }),
      h("div.pair", input("Key", "key", { placeholder: "none" }), input("Partition", "partition", { ...DIGITS, placeholder: "by key" })),
      h("div.pair", input("Encode the value with subject", "schema", { placeholder: "none" }), input("Encode the key with subject", "key_schema", { placeholder: "none" })),
      area("Headers, one per line", "headers", "", { rows: 2, placeholder: "NAME=VALUE" }),
    ],
    equivalent: ({ value, key, partition, schema, key_schema, headers }) =>
      command("append", [topic, value], ["key", key], ["partition", partition], ["schema", schema.trim()], ["key-schema", key_schema.trim()], ...repeated("header", headers)),
    async run({ value, key, partition, headers, ...subjects }) {
      const [schema, key_schema] = [subjects.schema.trim(), subjects.key_schema.trim()];
      // JSON for a schema is inserted as text, because parsing it would round long numbers.
      const field = (name, text, subject) => `"${name}":${subject ? asJson(name, text) : JSON.stringify(text)}`;
      const listed = field("headers", checkedPairs(headers).map(([key, value]) => ({ key, value })));
      const body = `{${[field("value", value, schema), key && field("key", key, key_schema), listed].filter(Boolean)}}`;
      // In the body, null would be no key, or a tombstone.
      const nulls = { key: key_schema && key.trim() === "null" && key, encode_null: schema && value.trim() === "null" };
      const path = `topics/${encodeURIComponent(topic)}/records?${parametersOf({ format: "records", partition, schema, key_schema, ...nulls })}`;
      if (!keys.has(path + body)) keys.set(path + body, crypto.getRandomValues(new Uint32Array(4)).join("-"));
      const [at] = (await json(path, body, { "idempotency-key": keys.get(path + body) })).records;
      return ["Appended at ", h("a", { href: href("topics", topic, { partition: `${at.partition}`, from: `${at.offset}` }) }, `partition ${at.partition}, offset ${at.offset}`), "."];
    },
  };
}

/** The node refuses the reset if the group has committed since the preview. */
export function resetGroup(name, topics) {
  let positions, isShare, previewed;
  return {
    title: `Reset the offsets of ${name}`,
    label: "Reset",
    fields: [
      select("Topic", "topic", topics),
      input("To", "to", { required: true, placeholder: "earliest, latest, 2h, a date or an offset" }),
      input("Partition", "partition", { ...DIGITS, placeholder: "all" }),
    ],
    equivalent: ({ topic, to, partition }) => command("consumers reset", [name, topic], ["to", to.trim()], ["partition", partition]),
    async preview({ topic, to, partition }) {
      const group = await call(`Preview?${parametersOf({ call: "SetPositions", name: topic, group: name })}`);
      if (group.members) throw new Error(`The group has ${counted(group.members, "active member")}. Stop them first.`);
      const find = (from) => call(`FindOffsets?${parametersOf({ name: topic, from, partition })}`);
      const [found, starts] = [await find(to.trim() || to), await find("earliest")];
      [positions, isShare, previewed] = [found, group.is_share_group, parametersOf({ name: topic, group: name, state: group.state })];
      return resetTable(positions, starts, new Map(group.committed), isShare);
    },
    run: () => call(`SetPositions?${previewed}`, { name, positions, is_share_group: isShare }).then(() => `Reset ${counted(positions.length, "partition")}.`),
  };
}

/** The largest changes come first. Without a committed offset, the consumer's settings decide where it would have begun. */
function resetTable(positions, starts, committed, isShare) {
  const moved = ({ partition, offset }, place) => Number(BigInt(offset) - BigInt(committed.get(partition) ?? starts[place].offset));
  const rows = positions.map((row, place) => ({ ...row, by: moved(row, place) })).sort((a, b) => Math.abs(b.by) - Math.abs(a.by));
  const skips = ({ partition, by }) => h("span.warn", `${committed.has(partition) ? "skips" : "may skip"} ${counted(by, "offset")}`);
  const columns = [
    ["Partition", (row) => row.partition],
    ["Committed", (row) => committed.get(row.partition), "number"],
    ["New", (row) => row.offset, "number"],
    ["Effect", (row) => (row.by > 0 ? skips(row) : row.by < 0 ? `repeats ${counted(-row.by, "offset")}` : null)],
  ];
  const total = (verb, sign) => rows.some((row) => sign * row.by > 0) && `${verb} ${counted(sum(rows.map((row) => Math.max(0, sign * row.by))), "offset")}`;
  const totals = [total("skips up to", 1), total("repeats", -1)].filter(Boolean).join(", and ");
  const again = isShare && h("p.warn", "Every job from the new offsets on is delivered again, including those that are finished.");
  const fresh = rows.filter((row) => !committed.has(row.partition)).length;
  const begins = fresh > 0 && h("p.warn", `In ${counted(fresh, "partition")} without a committed offset, it will read everything from the new one on.`);
  return [totals ? h("p", `In all, the group ${totals}.`) : !again && !begins && h("p", "The group stays where it is."), again, begins, table(rows.slice(0, ROWS_MAX), columns), more(rows.length, "partition")];
}

export function requeue(group) {
  /** The ends of the dead-letter topic in the preview. */
  let previewed;
  async function send(dry_run, report) {
    const [totals, request] = [{ requeued: 0, repeated: 0, gone: 0, trimmed: 0 }, { group, dry_run, previewed: dry_run ? [] : previewed }];
    do {
      const step = await call("Requeue", request);
      for (const name in totals) totals[name] += +step[name];
      if (dry_run && !request.remaining) previewed = step.all;
      request.remaining = step.remaining;
      report(`${counted(totals.requeued, "failed job")} so far…`);
    } while (request.remaining.length);
    const reasons = { repeated: "already sent", gone: "whose record is gone, and has no copy", trimmed: "trimmed from the dead-letter topic" };
    return [counted(totals.requeued, "failed job"), Object.entries(reasons).map(([name, why]) => totals[name] > 0 && `\nNot sent: ${totals[name]} ${why}.`)];
  }
  return {
    title: `Send the failed jobs of ${group} back`,
    label: "Send back",
    retry: "Repeat it to send the rest: no job is sent twice.",
    fields: [h("p", "Only this group gets the jobs again. Dead letters that were sent back before are left out.")],
    equivalent: () => command("consumers requeue", [group]),
    preview: (_, report) => send(true, report).then(([letters, gone]) => h("p", `Send ${letters} back?`, gone)),
    run: (_, report) => send(false, report).then(([letters, gone]) => [`Sent ${letters} back.`, gone]),
  };
}
