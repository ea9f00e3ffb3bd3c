// The key view: locks, and one page of the keys and folders with a prefix. A whole value is loaded when its row is opened.

import { call, json } from "./connection.js";
import { choice, controls } from "./controls.js";
import { actionButton } from "./dialog.js";
import { card, counted, h, href, number, parametersOf, patch, remark, sentence, size } from "./dom.js";
import { arrange, copyValueButton, entry, fromBase64, fromPercent, isHeld, reformat, toBase64, toText } from "./entries.js";
import { changes } from "./loaded.js";
import { locksCard } from "./locks.js";
import { isCurrent } from "./parts.js";
import { leaseName, putKey } from "./put-key.js";
import { brief, isBinary, whole } from "./values.js";

// The node sorts the whole range for each reload in the order of changes.
const SORTED_LIVE_MAX = 100_000;

/** A row is drawn again when this changes. */
const idOf = (row) => (row.folder ? `${row.folder} has ${row.keys}` : `${row.key} at ${row.mod_revision}`);

export function keysView(_, parameters) {
  const [list, state, folders, foot, quota] = [h("div.entries"), h("span.dim"), h("div", path(parameters)), h("div", remark("Loading…")), h("div")];
  const { prefix = "", from, order, revision } = parameters;
  const locks = locksCard(prefix);
  const form = controls({
    view: "keys",
    parameters,
    fields: [["Prefix", "prefix", "all keys"], ["At revision", "revision", "now"]],
    choices: choice("Order", "order", parameters, [["", "by key"], ["newest", "last changed"]]),
    pinning: ["revision"],
    reformat: redraw,
  });
  let follows = !parameters.paused && !revision;
  let look, page, accessRevision, isAsking;
  let seen = changes;
  let lines = new Map();

  /** Links carry the format too. */
  function redraw() {
    reformat(list);
    for (const row of page?.rows.filter((row) => row.folder) ?? []) patch(lines.get(idOf(row)), [...folderLine(row, parameters).children]);
    patch(folders, path(parameters));
    if (page) patch(foot, summary(page, parameters, look.keys.prefixes));
  }

  async function refresh(knownRevision) {
    if (revision && !/^\s*[1-9]\d{0,14}\s*$/.test(revision)) throw new Error("The revision must be a whole number above 0.");
    const listed = await call("ListKeys", { prefix, from, revision: +revision || 0, is_newest_first: order === "newest", known_revision: knownRevision });
    if (!listed.rows) return;
    const opened = new Set([...list.querySelectorAll("[open]")].map((line) => line.dataset.key));
    const create = (row) => (row.folder ? folderLine(row, parameters) : keyLine(row, parameters, !!page, opened.has(row.key)));
    lines = new Map(listed.rows.map((row) => [idOf(row), lines.get(idOf(row)) ?? create(row)]));
    page = listed;
    if (order === "newest" && page.keys > SORTED_LIVE_MAX) follows = false;
    arrange(list, [...lines.values()]);
    patch(foot, summary(page, parameters, look.keys.prefixes));
  }

  async function update() {
    const [currentAccess, currentChanges] = [look.access_revision, changes];
    // A list that stands still must lose the keys that the user may no longer read.
    const isOutdated = !page || accessRevision !== currentAccess || seen !== currentChanges;
    if (isAsking || (!isOutdated && (!follows || isHeld(list)))) return;
    isAsking = true;
    try {
      await refresh(isOutdated ? undefined : page.revision);
      [accessRevision, seen] = [currentAccess, currentChanges];
    } catch (error) {
      page = null;
      lines = new Map();
      arrange(list, []);
      patch(foot, h("p.remark.grave", error.message));
    }
    isAsking = false;
  }

  function showState() {
    const isListed = !!page || !look.keys.exist;
    const delay = !isCurrent(look) ? "may be outdated" : isHeld(list) && "paused while you read";
    form.showLive(follows, isListed && !delay);
    patch(state, [page?.revision && `revision ${number(+revision || page.revision)}`, follows && isListed && (delay || "live")].filter(Boolean).join(" · "));
  }

  async function show(newest) {
    look = newest;
    const use = look.keys_size;
    patch(quota, use && remark(`All keys use ${size(use.live_bytes)} of their quota of ${size(use.quota_bytes)}.`));
    showState();
    if (!look.keys.exist) return patch(foot, remark(sentence("There are no keys yet. Create one with `balsa kv put KEY VALUE`.")));
    if (!revision) locks.refresh();
    await update();
    showState();
  }

  function lose() {
    if (!look) return;
    look = { ...look, is_lost: true };
    showState();
  }

  const columns = h("div.columns", ["Key", "Revision", "Version", "Size", "Value"].map((title) => h("span", title)));
  const keys = card("Keys", [state, actionButton("Create key", "put", () => putKey())], form.element, folders, columns, list, foot, quota);
  return { title: "Keys", elements: [locks.element, h("div.keys", keys)], show, lose };
}

/** A link to the first page of a prefix, or to the page `from`. */
const keysLink = (text, parameters, place) => h("a", { href: href("keys", null, { ...parameters, from: "", ...place }) }, text);

/** Links to the folders above the prefix. */
function path(parameters) {
  const segments = parameters.prefix?.match(/.[^/]*\/?/gs) ?? [];
  const step = (segment, place) => [" › ", place + 1 < segments.length ? keysLink(segment, parameters, { prefix: segments.slice(0, place + 1).join("") }) : segment];
  return segments.length > 0 && h("p.path", keysLink("All keys", parameters, { prefix: "" }), segments.map(step));
}

function summary({ keys, next, is_limited: isLimited }, parameters, readablePrefixes) {
  const turn = (text, from) => keysLink(text, parameters, { from });
  const others = !keys && isLimited && readablePrefixes.map((prefix) => h("a", { href: href("keys", null, { prefix }) }, prefix));
  return [
    remark(`${counted(keys, "key")}${isLimited ? " that you have permission to read" : ""}.`, parameters.from && turn("First page", ""), next && turn("Next page", next)),
    others.length > 0 && remark("You have permission to read these prefixes:", others),
  ];
}

function folderLine({ folder, keys }, parameters) {
  return h("div.entry.folder", keysLink(folder, parameters, { prefix: folder }), h("span.dim", counted(keys, "key")));
}

function keyLine(row, parameters, isFresh, isOpen) {
  const key = fromPercent(row.key);
  const preview = row.preview == null ? null : fromPercent(row.preview);
  const cells = () => [
    brief(key, parameters.as),
    h("span.dim", row.mod_revision),
    h("span.dim", row.version),
    h("span.dim", size(row.bytes)),
    preview ? brief(preview, parameters.as, undefined, preview.length < row.bytes) : h("i.dim", "open to load"),
  ];
  const element = entry(cells, () => details(key, parameters));
  element.classList.toggle("fresh", isFresh);
  element.dataset.key = row.key;
  element.open = isOpen;
  return element;
}

async function details(key, parameters) {
  const request = { key: toBase64(key), revision: parameters.revision?.trim(), serializable: true };
  const [stored] = (await json("v3/kv/range", JSON.stringify(request))).kvs ?? [];
  if (!stored) throw new Error("This key has been deleted.");
  const value = fromBase64(stored.value ?? "");
  const lease = stored.lease ? `, attached to lease ${leaseName(stored.lease)}` : "";
  const about = h("span.dim", whole(key, "plain"), `\ncreated at revision ${stored.create_revision}, changed at ${stored.mod_revision}${lease}\n`);
  // A text area would replace carriage returns.
  const isEditable = !isBinary(key) && !isBinary(value) && !value.includes(13);
  const edit = isEditable ? editButton(toText(key), stored) : h("span.dim.change", sentence("Use `balsa kv put` for binary data or carriage returns."));
  return { buttons: [copyValueButton(value), edit], contents: [about, whole(value, parameters.as)] };
}

/** The permission depends on the key. If the node cannot be asked now, it still checks the change. */
function editButton(key, stored) {
  const button = actionButton("Edit", "put", () => putKey(key, stored));
  const disable = () => {
    delete button.dataset.needs;
    button.disabled = true;
  };
  call(`MayWriteKey?${parametersOf({ name: key })}`).then((may) => may || disable(), () => {});
  return button;
}
