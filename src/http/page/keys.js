// The key view. It reads through etcd's JSON API, and reloads only when the revision changes.

import { putKey } from "./actions.js";
import { ask, call } from "./connection.js";
import { actionButton } from "./dialog.js";
import { card, counted, h, href, number, parametersOf, patch, remark, sentence, size } from "./dom.js";
import { arrange, brief, choice, controls, copyValueButton, entry, exactText, fromBase64, fromText, isHeld, toBase64, whole } from "./entries.js";
import { changes } from "./loaded.js";

const KEYS_MAX = 200;
// The node sorts the whole range for each reload in the order of changes.
const SORTED_LIVE_MAX = 100_000;

export function keysView(_, parameters) {
  const [list, state, foot, quota] = [h("div.entries"), h("span.dim"), h("div"), h("div")];
  const prefix = fromText(parameters.prefix ?? "");
  // UTF-8 has no byte 255, so the last one can rise. One zero byte stands for the first key, and for no end.
  const [key, end] = prefix.length ? [prefix, prefix.with(-1, prefix.at(-1) + 1)] : [[0], [0]];
  const range = { key: toBase64(key), range_end: toBase64(end), serializable: true, revision: parameters.revision };
  const order = parameters.order === "newest" && { sort_order: "DESCEND", sort_target: "MOD" };
  const read = async (more) => (await ask("v3/kv/range", { method: "POST", body: JSON.stringify({ ...range, ...more }) })).json();
  let isLive = !parameters.paused && !parameters.revision;
  let revision, accessRevision, isAsking, seen = changes, lines = new Map();

  async function refresh() {
    if (revision && (await read({ count_only: true })).header.revision === revision) return;
    const { header, kvs = [], count = 0 } = await read({ limit: KEYS_MAX, ...order });
    const lineOf = (kv, id) => [id, lines.get(id) ?? line(kv, parameters.as, !!revision)];
    lines = new Map(kvs.map((kv) => lineOf(kv, `${kv.key} ${kv.mod_revision}`)));
    revision = header.revision;
    if (order && count > SORTED_LIVE_MAX) isLive = false;
    arrange(list, [...lines.values()]);
    patch(foot, remark(count > KEYS_MAX ? `${KEYS_MAX} of ${counted(+count, "key")}. Enter a longer prefix to see the others.` : `${counted(+count, "key")}.`));
  }

  async function show({ keys, keys_size: use, access_revision: currentAccess }) {
    patch(quota, use && remark(`All keys use ${size(use.live_bytes)} of their quota of ${size(use.quota_bytes)}.`));
    // The first key request creates the internal topic, and looking must not change anything.
    if (!keys.exist) return patch(foot, remark(sentence("There are no keys yet. Create one with `balsa kv put KEY VALUE`.")));
    const isPaused = !!revision && !isLive && seen === changes;
    if (isAsking || (isPaused && accessRevision === currentAccess)) return;
    const holds = isPaused || (isHeld(list) && seen === changes);
    seen = changes;
    isAsking = true;
    try {
      if (!holds) await refresh();
      // A list that stands still must go if the permission to read it has gone.
      else if (accessRevision !== currentAccess) await read({ count_only: true });
      accessRevision = currentAccess;
    } catch (error) {
      const readable = keys.prefixes.map((prefix) => h("a", { href: href("keys", null, { prefix }) }, prefix));
      revision = null;
      arrange(list, []);
      patch(foot, h("p.remark.grave", error.message), readable.length > 0 && remark("You have permission to read these prefixes:", readable));
    }
    isAsking = false;
    patch(state, revision && [`revision ${number(+(parameters.revision ?? revision))}`, isLive && (holds ? " · paused while you read" : " · live")]);
  }

  const fields = [["Prefix", "prefix", "all keys"], ["At revision", "revision", "now"]];
  const form = controls("keys", null, parameters, fields, choice("Order", "order", parameters, [["", "by key"], ["newest", "last changed"]]));
  const columns = h("div.columns", ["Key", "Revision", "Version", "Value"].map((title) => h("span", title)));
  return { title: "Keys", elements: [h("div.keys", card("Keys", [state, actionButton("Create key", "put", putKey)], form, columns, list, foot, quota))], show };
}

/** The permission depends on the key. If the node cannot be asked now, it still checks the change. */
function editButton(old) {
  const button = actionButton("Edit", "put", () => putKey(old));
  const disable = () => {
    delete button.dataset.needs;
    button.disabled = true;
  };
  call(`MayWriteKey?${parametersOf({ name: old.key })}`).then((may) => may || disable(), () => {});
  return button;
}

function line(kv, as, isFresh) {
  const [key, value] = [fromBase64(kv.key), fromBase64(kv.value ?? "")];
  const lease = kv.lease ? `, attached to lease ${BigInt(kv.lease).toString(16)}` : "";
  const about = () => h("span.dim", whole(key, exactText(key) == null ? "bytes" : "text"), `\ncreated at revision ${kv.create_revision}${lease}\n`);
  const cells = [brief(key, exactText(key) == null ? "bytes" : as), h("span.dim", kv.mod_revision), h("span.dim", kv.version), brief(value, as)];
  const old = () => ({ ...kv, key: exactText(key), value: exactText(value) });
  // A text area would replace carriage returns.
  const isEditable = ({ key, value }) => key != null && value != null && !value.includes("\r");
  const edit = () => (isEditable(old()) ? editButton(old()) : h("span.dim.change", sentence("Use `balsa kv put` for binary data or carriage returns.")));
  const element = entry(cells, () => [about(), whole(value, as)], () => [copyValueButton(value, kv.value), edit()]);
  element.classList.toggle("fresh", isFresh);
  return element;
}
