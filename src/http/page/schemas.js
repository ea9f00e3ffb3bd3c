// The schema views: all subjects, the versions of one with their differences, and a schema by its id.

import { json } from "./connection.js";
import { actionButton, area, checkedPairs, input, pairs, select } from "./dialog.js";
import { diff } from "./diff.js";
import { card, h, href, link, patch, remark } from "./dom.js";
import { jsonMistake } from "./json-syntax.js";
import { listCard, loaded, poll } from "./loaded.js";
import { ROWS_MAX } from "./parts.js";
import { command, quoted } from "./shell.js";
import { highlighted, indented } from "./values.js";

const FORMATS = ["AVRO", "PROTOBUF", "JSON"];

const versionsOf = (subject) => `subjects/${encodeURIComponent(subject)}/versions`;
const versionLink = ({ subject, version }) => h("a", { href: href("schemas", subject, { version }) }, `${subject}, version ${version}`);
const formatOf = (schema) => schema.schemaType ?? "AVRO";
const textOf = ({ schema }) => indented(schema);
const referencesOf = ({ references = [] }) => references.map(({ name, subject, version }) => `${name}=${subject}:${version}`).join("\n");
const changes = (...schemas) => diff(...schemas.map((schema) => `${textOf(schema)}\n${referencesOf(schema)}`.trim()));

const source = (schema) => [
  h("pre.code", { tabindex: 0 }, highlighted(schema.schema)),
  schema.references?.length > 0 && remark("References:", schema.references.map(versionLink)),
];

export function schemasView(subject, parameters) {
  if (subject) return subjectView(subject, parameters);
  if (parameters.id) return idView(parameters.id);
  const none = "There are no schemas yet, or none that you have permission to see.";
  const list = listCard("Subjects", [["Subject", ({ name }) => link("schemas", name), "long"]], none, actionButton("Register schema", "register", () => register()));
  return { title: "Schemas", elements: [list.element], show: poll(() => json("subjects"), (names) => list.show(names.map((name) => ({ name }))), list.fail) };
}

function idView(id) {
  const load = () => Promise.all(["", "/versions"].map((rest) => json(`schemas/ids/${encodeURIComponent(id)}${rest}`)));
  const body = loaded(load, ([schema, versions]) => [remark(`${formatOf(schema)}, used by:`, versions.slice(0, ROWS_MAX).map(versionLink)), source(schema)]);
  return { title: `Schema ${id}`, elements: [card(`Schema ${id}`, null, body.element)], show: body.refresh };
}

function subjectView(subject, parameters) {
  const [version, base] = ["version", "base"].map((name) => h("select", { name }));
  const [about, body, difference] = [h("span.dim"), h("div", remark("Loading…")), h("div")];
  const comparison = card("Changes", h("label.legend", "since version", base), difference);
  const level = json(`config/${encodeURIComponent(subject)}?defaultToGlobal=true`).then((config) => config.compatibilityLevel, () => null);
  let current;
  comparison.hidden = true;

  async function load() {
    const numbers = await json(versionsOf(subject));
    const wanted = +parameters.version || numbers.at(-1);
    const pair = [wanted, +parameters.base || (numbers.findLast((number) => number < wanted) ?? wanted)];
    return [numbers, await level, ...(await Promise.all(pair.map((number) => json(`${versionsOf(subject)}/${number}`))))];
  }

  function show([numbers, compatibility, shown, earlier]) {
    current = shown;
    for (const [list, chosen] of [[version, shown], [base, earlier]]) {
      patch(list, numbers.map((number) => h("option", { selected: number === chosen.version }, number)));
    }
    patch(about, [formatOf(shown), `id ${shown.id}`, compatibility && `compatibility ${compatibility}`].filter(Boolean).join(" · "));
    patch(body, source(shown));
    patch(difference, changes(earlier, shown));
    comparison.hidden = numbers.length < 2;
  }

  version.onchange = () => (location.hash = href("schemas", subject, { version: version.value }));
  base.onchange = () => (location.hash = href("schemas", subject, { version: version.value, base: base.value }));
  const heading = h("div.heading", h("h1", h("span.dim", "Subject "), subject), actionButton("New version", "register", () => register(current ?? { subject })));
  const elements = [heading, h("div.pair", card("Schema", [about, h("label.legend", "version", version)], body), comparison)];
  return { title: subject, elements, query: { subject }, show: poll(load, show, (failure) => patch(body, failure)) };
}

function register(start = {}) {
  /** The one that the preview showed. The node refuses it if another schema has taken it. */
  let version;
  /** A space at the end would begin a second subject, with nothing to be compatible with. An existing subject keeps its name. */
  const subjectOf = ({ subject }) => (subject === start.subject ? subject : subject.trim());
  function request({ schema, format, references }) {
    const reference = ([name, target]) => {
      const [, subject, version] = target.match(/^(.+):(\d+)$/s) ?? [];
      if (!subject) throw new Error(`Expected NAME=SUBJECT:VERSION, but found ${name}=${target}`);
      return { name, subject, version: +version };
    };
    return { schema, schemaType: format, references: checkedPairs(references).map(reference) };
  }
  return {
    title: "Register a schema",
    previewLabel: "Check",
    label: "Register",
    retry: "Repeating it is safe.",
    fields: [
      h("div.pair", input("Subject", "subject", { required: true, value: start.subject, placeholder: "TOPIC-value" }), select("Format", "format", FORMATS, formatOf(start))),
      area("Schema", "schema", start.schema && textOf(start), { required: true, rows: 12 }),
      area("References, one per line", "references", referencesOf(start), { rows: 1, placeholder: "NAME=SUBJECT:VERSION" }),
    ],
    equivalent(values) {
      const { schema, format, references } = values;
      const options = [["format", format.toLowerCase()], ...pairs(references).map((pair) => ["reference", pair.join("=")])];
      return `printf %s ${quoted(schema)} | ${command("schema register", [subjectOf(values)], ...options)}`;
    },
    async preview(values) {
      const subject = subjectOf(values);
      if (!subject) throw new Error("Enter a subject.");
      const mistake = values.format !== "PROTOBUF" && jsonMistake(values.schema, values.format === "AVRO");
      if (mistake) throw new Error(`The schema must be JSON. ${mistake}`);
      const checked = await json(`compatibility/${versionsOf(subject)}?verbose=true`, JSON.stringify(request(values)));
      if (!checked.is_compatible) throw new Error(["The schema cannot be registered:", ...checked.messages].join("\n"));
      const unlessAbsent = (path, body) => json(path, body).catch((error) => (error.status === 404 ? null : Promise.reject(error)));
      const [numbers, latest] = [await unlessAbsent(`${versionsOf(subject)}?deleted=true`), await unlessAbsent(`${versionsOf(subject)}/latest`)];
      const same = await unlessAbsent(`subjects/${encodeURIComponent(subject)}`, JSON.stringify(request(values)));
      version = same?.version ?? (numbers?.at(-1) ?? 0) + 1;
      if (same) return h("p", `The schema is already version ${version}. Registering it changes nothing.`);
      return [h("p", `The schema is valid${latest ? " and compatible" : ""}, and becomes version ${version}.`), latest && changes(latest, request(values))];
    },
    async run(values) {
      const subject = subjectOf(values);
      // Another version may have come first, so a refusal calls for a new preview.
      const outdated = (error) => Promise.reject(error.status === 422 ? Object.assign(error, { status: 409 }) : error);
      const { id } = await json(versionsOf(subject), JSON.stringify({ ...request(values), version })).catch(outdated);
      return [`Registered with id ${id} in `, link("schemas", subject), "."];
    },
  };
}
