// The settings of a topic or group. Defaults are hidden at first, except for the main ones.

import { call } from "./connection.js";
import { needing } from "./dialog.js";
import { card, duration, h, parametersOf, patch, remark, size, table } from "./dom.js";
import { poll } from "./loaded.js";

const MAIN = new Set(["retention.ms", "retention.bytes", "cleanup.policy", "max.message.bytes"]);

export function readable({ name, value }) {
  const unit = name.endsWith(".ms") ? duration : name.endsWith("bytes") && size;
  return unit && (value === "-1" || +value > 9e18 ? "no limit" : +value >= 1000 && unit(+value));
}

const remarkOn = (row) => (row.why_ignored ? `no effect: ${row.why_ignored}` : readable(row));

/** `change(name, value, whyIgnored)` opens an action, if the settings have one. `valueOf` is undefined until they are loaded. */
export function settingsCard(kind, name, change) {
  const [body, all] = [h("div", remark("Loading…")), h("input", { type: "checkbox", name: "defaults" })];
  let rows = [];
  const columns = [
    ["Name", (row) => row.name, "long"],
    ["Value", (row) => [h(row.is_set ? "b" : "span", row.value), " ", h("span.dim", remarkOn(row))], "long"],
    ["Source", (row) => (row.is_set ? "set" : h("span.dim", "default")), "wide"],
    change && ["", (row) => h("button.change", { ...needing("configure"), value: row.name, "aria-label": `Change ${row.name}` }, "Change"), "number"],
  ];
  function show(loaded) {
    rows = loaded;
    const shown = rows.filter((row) => all.checked || row.is_set || MAIN.has(row.name));
    patch(body, shown.length ? table(shown, columns.filter(Boolean)) : remark("All settings have their defaults."));
  }
  const rowOf = (name) => rows.find((row) => row.name === name);
  const valueOf = (name) => rowOf(name)?.value;
  all.onchange = () => rows.length && show(rows);
  body.onclick = ({ target }) => void (target.matches("button") && change(target.value, valueOf(target.value), rowOf(target.value).why_ignored));
  const refresh = poll(() => call(`${kind}Settings?${parametersOf({ name })}`), show, (failure) => patch(body, failure));
  return { element: card("Settings", h("label.legend", all, "Show all"), body), refresh, valueOf };
}
