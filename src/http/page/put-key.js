// The action that creates or edits a key. It never overwrites a value that the user has not seen.

import { json } from "./connection.js";
import { area, input } from "./dialog.js";
import { diff } from "./diff.js";
import { h } from "./dom.js";
import { fromBase64, fromText, toBase64, toText } from "./entries.js";
import { command } from "./shell.js";
import { whole } from "./values.js";

/**
 * A key as etcd's JSON API returns it. Bytes are base64, and empty fields are absent.
 * @typedef {{value?: string, mod_revision: string, lease?: string}} Stored
 */
/** @typedef {{key: string, value: string}} Fields */

/** @type {Stored} */
const ABSENT = { mod_revision: "0" };

/** @type {(stored: Stored) => string} */
const textOf = ({ value }) => toText(fromBase64(value ?? ""));

/**
 * @param {string} lease
 * @returns {string} As the command line writes it.
 */
export function leaseName(lease) {
  return BigInt.asUintN(64, BigInt(lease)).toString(16).padStart(16, "0");
}

/**
 * Without arguments, it creates a key.
 * @param {string} [editedKey]
 * @param {Stored} [opened]
 * @returns {object} A description for `openAction`.
 */
export function putKey(editedKey, opened = ABSENT) {
  const isEdit = editedKey != null;
  const theirs = /** @type {HTMLElement} */ (h("div", { hidden: true }));
  /** The version that the user has seen last, and that a write must replace. */
  let seen = opened;
  let mayHaveSaved = false;

  /** @type {(key: string, stored: Stored) => Error} */
  function conflict(key, stored) {
    theirs.hidden = stored === ABSENT;
    theirs.replaceChildren(`Current value of ${key}`, h("div.mono.theirs", { tabindex: 0 }, whole(fromBase64(stored.value ?? ""), "plain")));
    if (isEdit) seen = stored;
    dispatchEvent(new Event("changed"));
    const outcome = mayHaveSaved ? "Your earlier attempt may have happened, but this one did not" : "Not saved";
    const change = stored === ABSENT ? "another client has deleted the key. Preview again to create it" : "the key has changed since you opened it. Compare the values, and preview again";
    return Object.assign(new Error(`${outcome}: ${isEdit ? change : "this key exists"}.`), { status: 409 });
  }

  /** @type {(fields: Fields) => Promise<string>} */
  async function run(fields) {
    const name = editedKey ?? fields.key;
    const key = toBase64(fromText(name));
    const value = toBase64(fromText(fields.value));
    const transaction = {
      compare: [{ key, target: "MOD", mod_revision: seen.mod_revision }],
      success: [{ request_put: { key, value, lease: seen.lease } }],
      failure: [{ request_range: { key } }],
    };
    const { succeeded, header, responses } = await json("v3/kv/txn", JSON.stringify(transaction)).catch((error) => {
      mayHaveSaved ||= error.mayHaveHappened;
      throw error;
    });
    if (succeeded) return `Saved at revision ${header.revision}.`;
    /** @type {Stored} */
    const stored = responses[0].response_range?.kvs?.[0] ?? ABSENT;
    // A browser repeats a request by itself if its connection breaks, so even the first attempt can find its own write.
    if (stored === ABSENT || (stored.value ?? "") !== value) throw conflict(name, stored);
    return `The key already has this value, since revision ${stored.mod_revision}. An earlier attempt may have saved it.`;
  }

  /** @type {(fields: Fields) => string} */
  const equivalent = ({ key, value }) => command("kv put", [editedKey ?? key, value], ["lease", seen.lease && leaseName(seen.lease)], ["if-revision", seen.mod_revision]);
  /** @type {(fields: Fields) => unknown} */
  const preview = ({ value }) => diff(textOf(seen), value);

  return {
    title: isEdit ? "Edit a key" : "Create a key",
    label: isEdit ? "Overwrite" : "Create",
    retry: "Repeat it to find out: nothing is saved twice.",
    fields: [input("Key", "key", { required: true, value: editedKey, disabled: isEdit }), h("div.pair", area("Value", "value", textOf(opened)), theirs)],
    equivalent,
    preview: isEdit && preview,
    run,
  };
}
