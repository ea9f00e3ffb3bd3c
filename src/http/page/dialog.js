// The dialog of an action: its fields, the equivalent command, a confirmation step, and the outcome.

import { h, patch, sentence } from "./dom.js";
import { copyButton } from "./entries.js";

/** A command for a POSIX shell. `options` are pairs such as `["key", value]`; those without a value are left out. */
export function command(verb, operands, ...options) {
  const quoted = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  const flags = options.filter(([, value]) => value).map(([name, value]) => `--${name}${value.startsWith("-") ? "=" : " "}${quoted(value)}`);
  const words = operands.some((word) => /^-./s.test(word)) ? [...flags, "--", ...operands.map(quoted)] : [...operands.map(quoted), ...flags];
  return ["balsa", verb, ...words].join(" ");
}

const PLAIN = { autocapitalize: "none", autocomplete: "off", spellcheck: "false" };
export const DIGITS = { inputmode: "numeric", pattern: "[0-9]{1,9}", title: "a whole number" };
export const input = (label, name, attributes) => h("label", label, h("input", { name, ...PLAIN, ...attributes }));
export const area = (label, name, text, attributes) => h("label", label, h("textarea.mono", { name, rows: 8, ...PLAIN, ...attributes }, text));
export const select = (label, name, options, chosen) =>
  h("label", label, h("select", { name }, options.map((value) => h("option", { value, selected: value === chosen }, value))));

/** The `[name, value]` pairs of lines like `NAME=VALUE`. The value is undefined without `=`. */
export const pairs = (text) => text.split("\n").filter((line) => line.trim()).map((line) => line.match(/^\s*([^=]*?)\s*(?:=\s*(.*?)\s*)?$/s).slice(1));

export function checkedPairs(text) {
  const [broken] = pairs(text).find(([, value]) => value == null) ?? [];
  if (broken) throw new Error(`Expected NAME=VALUE, but found ${broken}`);
  return pairs(text);
}

/** A button that opens the action that `describe` returns. A read-only page hides it. */
export const actionButton = (label, describe) => Object.assign(h("button.change", { type: "button" }, label), { onclick: () => openAction(describe()) });

/**
 * `equivalent`, `preview` and `run` get the fields' values. `preview` returns what to confirm, and `run` the outcome. Both
 * also get a `report` function for progress, which throws once the dialog is closed. `retry` is advice after an unknown outcome.
 */
export function openAction({ title, fields = [], equivalent, preview, previewLabel = "Preview", label, run, retry = "Check before you repeat it." }) {
  const [inputs, shell, outcome] = [h("fieldset", fields), h("pre"), h("div.outcome", { role: "status" })];
  const [submit, close] = [h("button.primary"), h("button", { type: "button" }, "Cancel")];
  const buttons = h("div.buttons", submit, close, copyButton("Copy command", () => shell.textContent));
  const form = h("form", h("h2", title), inputs, h("div", h("small", "The same in a terminal"), shell), outcome, buttons);
  const dialog = h("dialog.card", { "aria-label": title }, form);
  let values, isConfirming, isBusy;

  function edited() {
    values = Object.fromEntries([...inputs.elements].map((field) => [field.name, field.value]));
    isConfirming = !preview;
    patch(shell, equivalent(values));
    patch(submit, preview ? previewLabel : label);
    patch(outcome);
  }

  function report(...words) {
    if (!dialog.open) throw new Error("cancelled");
    patch(outcome, words);
  }

  async function step() {
    if (isConfirming) {
      patch(outcome, h("p.well", await run(values, report)));
      patch(close, "Close");
      submit.remove();
      return dispatchEvent(new Event("changed"));
    }
    patch(outcome, await preview(values, report));
    patch(submit, label);
    isConfirming = true;
  }

  form.oninput = edited;
  // Neither a double click nor a held key may confirm what the user has not read.
  submit.onclick = (event) => event.detail < 2;
  form.onkeydown = (event) => !(event.repeat && event.key === "Enter");
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (isBusy) return;
    isBusy = inputs.disabled = true;
    patch(outcome, h("p.dim", "Waiting for the cluster…"));
    try {
      await step();
      close.focus();
    } catch (error) {
      patch(outcome, h("p.grave", sentence(error.message)), isConfirming && error.mayHaveHappened && h("p", `The change may have happened. ${retry}`));
      submit.focus();
    }
    isBusy = inputs.disabled = !submit.isConnected;
  };
  close.onclick = () => dialog.close();
  dialog.onclose = () => dialog.remove();
  edited();
  document.body.append(dialog);
  dialog.showModal();
}
