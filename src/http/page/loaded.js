// Parts of a view whose data is requested separately from the event stream.

import { card, h, number, patch, remark, sentence, table } from "./dom.js";
import { more, ROWS_MAX } from "./parts.js";

const RELOAD_MS = 5000;
/** After a slow request, the pause is this many times as long as the request. */
const REST_FACTOR = 5;
/** Counts the actions that have succeeded, or have found that the page is out of date. */
export let changes = 0;
addEventListener("changed", () => changes++);

/** Returns a function for the view's `show`. It calls `load` at intervals and after each action, and passes on the data or the error. */
export function poll(load, show, fail, intervalMs = RELOAD_MS) {
  let [due, seen, isLoading] = [0, changes, false];
  return async () => {
    if (isLoading || (performance.now() < due && seen === changes)) return;
    [isLoading, seen] = [true, changes];
    const began = performance.now();
    try {
      show(await load());
      due = performance.now() + Math.max(intervalMs, REST_FACTOR * (performance.now() - began));
    } catch (error) {
      // Each denied request is counted as a refusal, which operators review.
      due = error.status === 403 ? Infinity : 0;
      fail(h(error.status === 403 ? "p.remark" : "p.remark.grave", sentence(error.message)));
    }
    isLoading = false;
  };
}

/** `{element, refresh}` of a part that shows what `render` makes of the data. */
export function loaded(load, render) {
  const element = h("div", remark("Loading…"));
  return { element, refresh: poll(load, (data) => patch(element, render(data)), (failure) => patch(element, failure)) };
}

/** `{element, show(rows), fail(message)}` of a table that can be filtered by the values of its rows. */
export function listCard(title, columns, none, button) {
  const [body, count] = [h("div", remark("Loading…")), h("span.dim")];
  const filter = h("input", { type: "search", placeholder: "Filter", "aria-label": `Filter ${title}` });
  let all;
  function show(rows) {
    all = rows;
    const fitting = rows.filter((row) => Object.values(row).join(" ").toLowerCase().includes(filter.value.toLowerCase()));
    patch(count, number(rows.length));
    patch(body, fitting.length ? table(fitting.slice(0, ROWS_MAX), columns) : remark(sentence(rows.length ? "Nothing matches the filter." : none)), more(fitting.length, "row", "Use the filter to find them."));
  }
  filter.oninput = () => all && show(all);
  return { element: card(title, [count, button, filter], body), show, fail: (failure) => ((all = null), patch(body, failure)) };
}
