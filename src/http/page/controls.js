// The form above a list of records or keys. Its fields are the parameters in the page's address.

import { h, href } from "./dom.js";

/** @typedef {Record<string, string | undefined>} Query */

/**
 * @typedef {object} Listing
 * @property {string} view
 * @property {string} [name]
 * @property {Query} parameters A change of the format updates their `as`.
 * @property {[label: string, name: string, placeholder: string][]} fields
 * @property {unknown} [choices]
 * @property {string[]} pinning The parameters that keep the list from being live.
 * @property {() => void} reformat Draws the same rows again.
 */

const FORMATS = [["", "JSON or text"], ["text", "text"], ["bytes", "bytes"]];

/**
 * The box "Live" shows the state of the list. It is indeterminate while a list that will resume is not updated.
 * @param {Listing} listing
 * @returns {{element: HTMLFormElement, showLive: (follows: boolean, isUpdated: boolean) => void}}
 */
export function controls({ view, name, parameters, fields, choices, pinning, reformat }) {
  const inputs = fields.map(([label, field, placeholder]) =>
    h("label", label, h("input", { name: field, placeholder, value: parameters[field], autocapitalize: "none", autocomplete: "off" })),
  );
  const live = /** @type {HTMLInputElement} */ (h("input", { type: "checkbox", name: "live" }));
  const format = choice("Format", "as", parameters, FORMATS);
  const form = /** @type {HTMLFormElement} */ (h("form.controls", inputs, choices, format, h("label", live, "Live"), h("button", "Show")));

  /** @param {Query} overrides */
  function show(overrides) {
    const before = location.hash;
    location.hash = href(view, name, { ...Object.fromEntries(new FormData(form)), live: "", paused: parameters.paused, ...overrides });
    if (location.hash === before) dispatchEvent(new Event("hashchange"));
  }

  form.onsubmit = (event) => {
    event.preventDefault();
    show({});
  };
  form.onchange = ({ target }) => {
    if (target === live) return show(live.checked ? Object.fromEntries([...pinning, "paused"].map((field) => [field, ""])) : { paused: "1" });
    if (!(target instanceof HTMLSelectElement)) return;
    if (target.name !== "as") return show({});
    parameters.as = target.value;
    history.replaceState(null, "", href(view, name, parameters));
    reformat();
  };

  /** @type {(follows: boolean, isUpdated: boolean) => void} */
  const showLive = (follows, isUpdated) => {
    live.checked = follows && isUpdated;
    live.indeterminate = follows && !isUpdated;
  };
  return { element: form, showLive };
}

/**
 * @param {string} label
 * @param {string} name
 * @param {Query} parameters
 * @param {string[][]} options Each has its value and its text.
 * @returns {Node}
 */
export function choice(label, name, parameters, options) {
  const chosen = parameters[name] ?? "";
  return h("label", label, h("select", { name }, options.map(([value, text]) => h("option", { value, selected: value === chosen }, text))));
}
