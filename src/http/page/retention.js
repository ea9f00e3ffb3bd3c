// Previews what a change of a topic's settings does to the records that it keeps. The node works out the retention in effect.

import { call } from "./connection.js";
import { needing } from "./dialog.js";
import { counted, duration, h, parametersOf, size, sum } from "./dom.js";

/** @typedef {{compacted: boolean, retention_ms: number | null, retention_bytes: number | null}} Policy */

/** @type {(before: number | null, after: number | null) => boolean} */
const shrinks = (before, after) => (after ?? Infinity) < (before ?? Infinity);

/** @type {(policy: Policy) => string} */
function describe({ compacted, retention_ms: ms, retention_bytes: bytes }) {
  const limits = [ms != null && duration(ms), bytes != null && `${size(bytes)} per partition`].filter(Boolean);
  return `${limits.join(" or ") || "unlimited"}${compacted ? ", compacted" : ""}`;
}

/**
 * @param {string} topic
 * @param {number | null} ms
 * @returns {Promise<number>} Zero if it is unknown.
 */
async function offsetsOlderThan(topic, ms) {
  if (needing("read").disabled) return 0;
  /** @type {(from: string) => Promise<{offset: string}[]>} */
  const find = (from) => call(`FindOffsets?${parametersOf({ name: topic, from })}`);
  try {
    const [starts, ends] = await Promise.all([find("earliest"), find(`${ms}ms`)]);
    return sum(ends.map(({ offset }, partition) => Number(BigInt(offset) - BigInt(starts[partition].offset))));
  } catch {
    return 0;
  }
}

/**
 * @param {string} topic
 * @param {Policy} before
 * @param {Policy} after
 * @returns {Promise<unknown>}
 */
export async function retentionPreview(topic, before, after) {
  const deletions = [];
  if (shrinks(before.retention_ms, after.retention_ms)) {
    const count = await offsetsOlderThan(topic, after.retention_ms);
    deletions.push(`Records older than ${duration(after.retention_ms)} will be deleted${count > 0 ? `: ${counted(count, "offset")} by now` : ""}.`);
  }
  if (shrinks(before.retention_bytes, after.retention_bytes)) {
    deletions.push(`The oldest records of a partition above ${size(after.retention_bytes)} will be deleted.`);
  }
  if (deletions.length && before.compacted) deletions.push("That includes the newest value of a key.");
  if (after.compacted && !before.compacted) deletions.push("All but the newest record of each key will be deleted.");
  const effect = deletions.length ? h("p.warn", `${deletions.join(" ")} Deleted records cannot be brought back.`) : h("p", "This change deletes no records.");
  return [h("p", "Effective retention before: ", h("b", describe(before)), "\nEffective retention after: ", h("b", describe(after))), effect];
}

/**
 * The limits that a new `cleanup.policy` brings into effect. The node refuses the policy unless the same request names them.
 * @param {Policy} before
 * @param {Policy & {values: Record<string, string>}} after
 * @returns {{name: string, value: string}[]}
 */
export function resumedLimits(before, after) {
  const names = [];
  if (shrinks(before.retention_ms, after.retention_ms)) names.push("retention.ms");
  if (shrinks(before.retention_bytes, after.retention_bytes)) names.push("retention.bytes");
  return names.map((name) => ({ name, value: after.values[name] }));
}
