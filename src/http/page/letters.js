// A share group's dead letters, and which of them were sent back.

import { counted, h, href, link, moment, remark, sentence, table } from "./dom.js";
import { literal } from "./records.js";

/** @typedef {{timestamp: number, is_sent: boolean, context: Record<string, string | undefined>}} Letter */

/** @type {(letter: Letter) => unknown} */
function job({ context: { topic, partition, offset } }) {
  return h("a", { href: href("topics", topic, { partition, from: offset }) }, `${topic}/${partition} at ${offset}`);
}

/**
 * @param {string} group
 * @param {{topic?: string, letters: Letter[], left: number | null, is_complete: boolean}} listed `left` is null if unknown.
 * @returns {unknown}
 */
export function lettersTable(group, { topic, letters, left, is_complete: isComplete }) {
  if (!topic) return remark(sentence("Failed records get no dead letters. To copy them to a topic, run `balsa consumers alter GROUP --dead-letters TOPIC`."));
  /** @type {[string, (letter: Letter) => unknown, string][]} */
  const columns = [
    ["Failed at, UTC", (letter) => moment(letter.timestamp), "wide"],
    ["Record", job, "long"],
    ["State", (letter) => (left == null ? "unknown" : letter.is_sent ? h("span.dim", "sent back") : h("span.warn", "not sent")), ""],
    ["Deliveries", ({ context }) => context["delivery.count"], "number.wide"],
    ["Reason", ({ context }) => context.reason ?? context.message, "long"],
  ];
  const progress = left == null ? `Which letters were sent back is unknown: the group ${group}.requeue cannot be read.` : `Left to send back: ${isComplete ? "" : "at least "}${counted(left, "letter")}.`;
  const scope = isComplete ? " The dead-letter topic is" : " There was time to search only the end of";
  const all = h("a", { href: href("topics", topic, { where: `headers.__dlq.errors.group = ${literal(group)}` }) }, "All its dead letters");
  return [letters.length > 0 && table(letters, columns), remark(progress, scope, " ", h("span.inline", link("topics", topic)), ".", all)];
}
