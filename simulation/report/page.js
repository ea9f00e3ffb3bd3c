// Draws the timeline that is embedded in the page: a lane for each node and client, and the logs at the chosen moment.
/* global document */

/**
 * @typedef {{at_us: number, role: string, term: number, commit: number, last: number,
 *   entries?: [number, string][], snapshot?: number}} Step
 * @typedef {{at_us: number, node: number, is_repair: boolean, text: string}} Mark
 * @typedef {{group: number, client: string, number: number, began_us: number, ended_us: number, outcome: string,
 *   is_stored: boolean | null}} Append
 * @typedef {{end_us: number, marks: Mark[], steps: Record<string, Record<string, Step[]>>, appends: Append[]}} Timeline
 */

const [WIDTH, LEFT, LANE, CLIENT_LANE, TOP] = [1200, 76, 34, 20, 40];
/** The rows that the table shows before the end of each log. */
const LAST_ENTRIES = 5;

/** @param {string} selector */
const find = (selector) => /** @type {HTMLInputElement} */ (document.querySelector(selector));
/** @param {number} us */
const seconds = (us, digits = 2) => `${(us / 1e6).toFixed(digits)} s`;

/** @type {{title: string, setup: string, checks: {name: string, passed: boolean, detail: string}[],
 *   events: [number, string][], timeline: Timeline}} */
const run = JSON.parse(find("#run").textContent ?? "");
const { timeline } = run;
const view = { from: 0, to: timeline.end_us, at: 0 };

/**
 * @param {Element} parent
 * @param {string} name
 * @param {Record<string, string | number>} attributes
 */
function add(parent, name, attributes = {}, text = "") {
  const element = document.createElementNS(parent.namespaceURI, name);
  Object.entries(attributes).forEach(([key, value]) => element.setAttribute(key, String(value)));
  element.textContent = text;
  return parent.appendChild(element);
}

const replicas = () => Object.entries(timeline.steps[find("#group").value] ?? {}).filter(([, steps]) => steps.length);
/** @param {number} us */
const x = (us) => LEFT + Math.min(Math.max((us - view.from) / (view.to - view.from), 0), 1) * (WIDTH - LEFT - 20);
/** @param {number} from */
const isVisible = (from, to = from) => to >= view.from && from <= view.to;

/**
 * @param {Step[]} steps
 * @param {number} y
 */
function drawReplica(steps, y) {
  const svg = find("svg");
  const changes = steps.filter((it, at) => it.role !== steps[at - 1]?.role || it.term !== steps[at - 1].term);
  changes.forEach(({ at_us, role, term }, at) => {
    const end = changes[at + 1]?.at_us ?? timeline.end_us;
    if (role === "absent" || !isVisible(at_us, end)) return;
    const [width, label] = [x(end) - x(at_us), role === "down" ? role : `${role}, term ${term}`];
    add(add(svg, "rect", { class: role, x: x(at_us), y, width: Math.max(width - 1, 1), height: LANE - 6 }), "title", {}, label);
    const text = [label, role === "down" ? "" : String(term)].find((it) => it.length * 6.5 + 8 < width);
    if (text) add(svg, "text", { x: x(at_us) + 4, y: y + 15 }, text);
  });
  const commits = steps.filter((it, at) => it.commit > steps[at - 1]?.commit && isVisible(it.at_us));
  const ticks = [...new Set(commits.map((it) => Math.round(x(it.at_us))))];
  add(svg, "path", { class: "commit", d: ticks.map((left) => `M${left} ${y + LANE - 12}h1v6h-1z`).join("") });
}

function drawLanes() {
  const svg = find("svg");
  const appends = timeline.appends.filter((it) => String(it.group) === find("#group").value);
  const clients = [...new Set(appends.map((it) => it.client))].sort();
  const nodes = replicas().map(([node]) => Number(node));
  const clientsTop = TOP + nodes.length * LANE;
  const height = clientsTop + clients.length * CLIENT_LANE;
  svg.replaceChildren();
  svg.setAttribute("viewBox", `0 0 ${WIDTH} ${height}`);
  const unit = 10 ** Math.floor(Math.log10((view.to - view.from) / 2));
  for (let us = Math.ceil(view.from / unit) * unit; us <= view.to; us += unit) {
    add(svg, "rect", { class: "grid", x: x(us), y: 16, width: 1, height });
    add(svg, "text", { x: x(us), y: 12, "text-anchor": "middle" }, seconds(us, Math.max(6 - Math.log10(unit), 0)));
  }
  add(svg, "text", { y: TOP - 9 }, "faults");
  replicas().forEach(([node, steps], at) => {
    add(svg, "text", { y: TOP + at * LANE + 18 }, `node ${node}`);
    drawReplica(steps, TOP + at * LANE);
  });
  clients.forEach((client, at) => add(svg, "text", { y: clientsTop + at * CLIENT_LANE + 12 }, client.slice(0, 11)));
  for (const it of appends.filter((it) => isVisible(it.began_us, it.ended_us))) {
    const outcome = it.outcome === "acknowledged" && it.is_stored === false ? "lost" : it.outcome;
    const [y, width] = [clientsTop + clients.indexOf(it.client) * CLIENT_LANE, x(it.ended_us) - x(it.began_us)];
    const bar = add(svg, "rect", { class: outcome, x: x(it.began_us), y, width: Math.max(width, 3), height: 14 });
    add(bar, "title", {}, `${it.client} ${it.number}: ${outcome}`);
  }
  for (const mark of timeline.marks.filter((it) => isVisible(it.at_us))) {
    const lane = nodes.indexOf(mark.node);
    const [y, length] = lane < 0 ? [TOP - 20, height] : [TOP + lane * LANE - 6, LANE];
    const d = `M${x(mark.at_us) - 6} ${y}h12l-5 9v${length - 9}h-2v${9 - length}z`;
    add(add(svg, "path", { class: mark.is_repair ? "repair" : "fault", d }), "title", {}, `${seconds(mark.at_us)}: ${mark.text}`);
  }
  add(svg, "rect", { id: "cursor", y: 16, width: 2, height });
}

/** @param {Step[]} steps */
function replay(steps) {
  /** @type {Map<number, [number, string]>} */
  const log = new Map();
  const past = steps.filter((it) => it.at_us <= view.at);
  for (const { entries = [], last, snapshot } of past) {
    if (snapshot !== undefined) log.clear();
    entries.forEach((entry, at) => log.set(last - entries.length + 1 + at, entry));
  }
  const state = past.at(-1);
  return { log, ...(state && state.role !== "absent" ? state : { role: "no replica", term: 0, commit: 0, last: 0 }) };
}

function drawLogs() {
  const [table, logs] = [find("table"), replicas().map(([node, steps]) => ({ node, ...replay(steps) }))];
  table.replaceChildren();
  const head = add(table, "tr");
  add(head, "th", {}, "index");
  logs.forEach((it) => add(head, "th", { class: it.role }, `node ${it.node}\n${it.role}${it.last ? `\nterm ${it.term}` : ""}`));
  const ends = logs.flatMap((it) => [it.commit, ...Array.from({ length: LAST_ENTRIES }, (_, back) => it.last - back)]);
  const indexes = [...new Set(ends)].filter((index) => index > 1).sort((one, other) => one - other);
  indexes.forEach((index, at) => {
    if (index > (indexes[at - 1] ?? 1) + 1) add(add(table, "tr"), "td", { colspan: logs.length + 1 }, "…");
    const row = add(table, "tr");
    add(row, "th", {}, String(index));
    for (const { log, commit, last } of logs) {
      const entry = log.get(index);
      const text = entry ? `${entry[1]} (term ${entry[0]})` : "in a snapshot";
      add(row, "td", index > last ? {} : { class: index > commit ? "uncommitted" : "committed" }, index > last ? "" : text);
    }
  });
}

/** @param {number} us */
function choose(us, span = view.to - view.from) {
  view.at = Math.min(Math.max(us, 0), timeline.end_us);
  span = Math.min(Math.max(span, 20_000), timeline.end_us);
  if (span !== view.to - view.from || !isVisible(view.at)) {
    view.from = Math.min(Math.max(view.at - span / 2, 0), timeline.end_us - span);
    view.to = view.from + span;
    drawLanes();
  }
  find("#time").value = String(view.at);
  find("output").textContent = find("#moment").textContent = seconds(view.at, 3);
  find("#cursor").setAttribute("x", String(x(view.at) - 1));
  run.events.forEach(([at], number) => find("#events").children[number].classList.toggle("later", at > view.at));
  drawLogs();
}

document.title = find("h1").textContent = run.title;
find("#setup").textContent = run.setup;
for (const { name, passed, detail } of run.checks) {
  const item = add(find("#checks"), "li", { class: passed ? "passed" : "failed" });
  add(item, "b", {}, passed ? "ok" : "FAILED");
  item.append(`${name}: ${detail}`);
}
for (const [at, text] of run.events) {
  const button = add(add(find("#events"), "li"), "button");
  add(button, "time", {}, seconds(at));
  add(button, "span", {}, text);
  button.addEventListener("click", () => choose(at));
}
for (const group of Object.keys(timeline.steps)) {
  const option = add(find("#group"), "option", { value: group }, group === "0" ? "cluster metadata" : `Raft group ${group}`);
  option.toggleAttribute("selected", group === "1");
}
find("#group").onchange = () => (drawLanes(), choose(view.at));
find("#time").max = String(timeline.end_us);
find("#time").oninput = () => choose(Number(find("#time").value));
find("#in").onclick = () => choose(view.at, (view.to - view.from) / 3);
find("#out").onclick = () => choose(view.at, (view.to - view.from) * 3);
find("svg").onpointerdown = find("svg").onpointermove = (event) => {
  const box = find("svg").getBoundingClientRect();
  const part = (((event.clientX - box.left) / box.width) * WIDTH - LEFT) / (WIDTH - LEFT - 20);
  if (event.buttons) choose(view.from + Math.min(Math.max(part, 0), 1) * (view.to - view.from));
};
drawLanes();
// The logs differ most just before the first repair. A failure is at the last lost record, or else at the end.
const repair = run.checks.every((it) => it.passed) ? timeline.marks.find((it) => it.is_repair) : undefined;
const lost = timeline.appends.findLast((it) => it.outcome === "acknowledged" && it.is_stored === false);
choose(repair ? repair.at_us - 1000 : (lost?.ended_us ?? timeline.end_us));
