// The dialog of an action: its fields, the equivalent command, a confirmation step, and the outcome.

import { h, patch, sentence } from "./dom.js";
import { copyButton } from "./entries.js";

const NOT_PERMITTED = "You do not have the permission for this.";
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

/** Which actions the user may take in the current view. One that is not named is allowed. */
let permitted = {};

/** The attributes of a button for the action `needs`. */
export const needing = (needs) => ({ type: "button", "data-needs": needs, disabled: permitted[needs] === false, title: permitted[needs] === false && NOT_PERMITTED });

export function permit(actions) {
  permitted = actions;
  for (const button of document.querySelectorAll("[data-needs]")) {
    const { disabled, title } = needing(button.dataset.needs);
    Object.assign(button, { disabled, title: title || "" });
  }
}

/** A button that opens the action that `describe` returns. A read-only page hides it. */
export const actionButton = (label, needs, describe) => Object.assign(h("button.change", needing(needs), label), { onclick: () => openAction(describe(), label) });

/** Returns what the open dialog has, unless its action is done. */
let takeDraft;
const storedDraft = () => JSON.parse(sessionStorage.getItem("draft"));

/** Single sign-on leaves the page, so the draft waits in the tab's storage. */
export function keepDraft(user) {
  const draft = user && takeDraft?.();
  if (draft) sessionStorage.setItem("draft", JSON.stringify({ ...draft, user }));
}

/** Opens a draft's dialog again, if the view has its button. Otherwise the draft returns when its user opens that dialog. */
export function resumeDraft(user) {
  const draft = user && storedDraft();
  if (!draft) return;
  if (draft.user !== user) return sessionStorage.removeItem("draft");
  const button = [...document.querySelectorAll(".heading .change, .top .change")].find((it) => it.textContent === draft.opener && it.checkVisibility());
  if (draft.hash === location.hash) button?.click();
}

/**
 * `equivalent`, `preview` and `run` get the fields' values. `preview` returns what to confirm, and `run` the outcome. Both
 * also get a `report` function for progress, which throws once the dialog is closed. `retry` is advice after an unknown outcome.
 */
export function openAction({ title, fields = [], equivalent, preview, previewLabel = "Preview", label, run, retry = "Check before you repeat it." }, opener) {
  if (document.querySelector("dialog[open]")) return;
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
      // What the preview showed has changed.
      if (preview && error.status === 409) {
        isConfirming = false;
        patch(submit, previewLabel);
      }
      submit.focus();
    }
    // A preview or a conflict can change the command.
    patch(shell, equivalent(values));
    isBusy = inputs.disabled = !submit.isConnected;
  };
  close.onclick = () => dialog.close();
  dialog.onclose = () => dialog.remove();
  // The title and the fixed fields name what the dialog changes.
  const [id, draft] = [JSON.stringify([title, ...[...inputs.elements].filter((it) => it.disabled).map((it) => it.value)]), storedDraft()];
  takeDraft = () => dialog.open && submit.isConnected && { id, opener, values, hash: location.hash };
  if (draft?.id === id) for (const field of inputs.elements) field.value = draft.values[field.name] ?? field.value;
  sessionStorage.removeItem("draft");
  edited();
  document.body.append(dialog);
  dialog.showModal();
}
