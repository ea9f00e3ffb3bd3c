// The locks and elections with a prefix: who holds each, and who waits.

import { call } from "./connection.js";
import { card, h, href, number, parametersOf, patch, remark, table } from "./dom.js";
import { fromPercent, toText } from "./entries.js";
import { poll } from "./loaded.js";
import { brief } from "./values.js";

/** @typedef {{value: string, lease: string, token: string}} Contender */
/** @typedef {{name: string, holder: Contender, waiting: number, waiters: Contender[]}} Lock */

const RELOAD_MS = 1500;

/**
 * The locks of etcd's clients have no value, so the lease is all that identifies them.
 * @type {(contender: Contender) => unknown}
 */
const who = ({ value, lease }) => (value ? brief(fromPercent(value), "", undefined, true) : h("span.dim", `lease ${lease}`));

/** @type {(lock: Lock) => unknown} */
function nameOf({ name }) {
  const text = toText(fromPercent(name));
  return h("a", { href: href("keys", null, { prefix: `${text}/` }) }, text);
}

/** @type {(lock: Lock) => unknown} */
function queue({ waiting, waiters }) {
  const unnamed = waiting - waiters.length;
  return waiting ? [waiters.map((waiter) => h("div", who(waiter))), unnamed > 0 && h("div.dim", `and ${number(unnamed)} more`)] : null;
}

/** @type {[string, (lock: Lock) => unknown, string][]} */
const COLUMNS = [
  ["Name", nameOf, "long"],
  ["Holder", ({ holder }) => who(holder), "long"],
  ["Token", ({ holder }) => holder.token, "number"],
  ["Lease", ({ holder }) => h("span.dim", holder.lease), "wide"],
  ["Waiting", ({ waiting }) => number(waiting), "number"],
  ["Waiters, in order", queue, "long.wide"],
];

/**
 * The card is hidden while there are none.
 * @param {string} prefix
 * @returns {{element: HTMLElement, refresh: () => unknown}}
 */
export function locksCard(prefix) {
  const body = h("div.locks");
  const element = /** @type {HTMLElement} */ (card("Locks and elections", null, body));
  element.hidden = true;

  /** @param {{locks: Lock[], is_complete: boolean}} listed */
  function show({ locks, is_complete: isComplete }) {
    element.hidden = !locks.length && isComplete;
    patch(body, locks.length > 0 && table(locks, COLUMNS), !isComplete && remark("The list is incomplete. Enter a prefix to see the rest."));
  }

  /** @param {Node} failure */
  function fail(failure) {
    patch(body, failure);
  }

  return { element, refresh: poll(() => call(`ListLocks?${parametersOf({ name: prefix })}`), show, fail, RELOAD_MS) };
}
