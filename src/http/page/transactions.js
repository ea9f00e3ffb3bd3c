// The view of transactions. The oldest unfinished one comes first, because it holds readers back.

import { call } from "./connection.js";
import { duration, h, link } from "./dom.js";
import { listCard, poll } from "./loaded.js";

const links = (view, names) => (names.length ? names.map((name, place) => [place > 0 && ", ", link(view, name)]) : null);

export function transactionsView() {
  const columns = [
    ["Transactional id", (row) => row.id, "long"],
    ["State", (row) => h(row.age >= 0 ? "b" : "span.dim", row.state)],
    ["Age", (row) => (row.age >= 0 ? duration(row.age) : null), "number"],
    ["Timeout", (row) => duration(row.timeout_ms), "number.wide"],
    ["Producer id / epoch", (row) => `${row.producer_id} / ${row.epoch}`, "wide"],
    ["Topics", (row) => links("topics", row.topics), "long"],
    ["Groups", (row) => links("groups", row.consumer_groups), "long.wide"],
  ];
  const list = listCard("Transactions", columns, "There are no transactions, or none that you have permission to see.");
  const rowOf = ({ partitions, age_ms: age = -1, ...rest }) => ({ ...rest, age: +age, topics: [...new Set(partitions.map((it) => it.topic))] });
  const show = ({ transactions }) => list.show(transactions.map(rowOf).sort((a, b) => b.age - a.age));
  const refresh = poll(() => call("ListTransactions", { include_idle: true }), show, list.fail);
  // Asking would create the coordinator's internal topic.
  return { title: "Transactions", elements: [list.element], show: (look) => (look.has_coordinator ? refresh() : list.show([])) };
}
