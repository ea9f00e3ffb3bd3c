// Draws the run that is embedded in the page: a lane for each node and client, and the logs at the chosen moment.
// Checks, events and appends are shown in the words of `story.rs`, and always as text, never as markup.
/* global document, window */

/**
 * @typedef {[term: number, name: string]} Entry
 * @typedef {{at_us: number, role: string, term: number, commit: number, last: number,
 *   entries?: Entry[], snapshot?: number}} Step
 * @typedef {{at_us: number, node: number, is_repair: boolean, text: string}} Mark
 * @typedef {{node: number, from_us: number, to_us: number | null}} Pause
 * @typedef {{group: number, client: string, number: number, began_us: number, ended_us: number, outcome: string,
 *   node: number, is_stored: boolean | null}} Append
 * @typedef {{end_us: number, marks: Mark[], steps: Record<string, Record<string, Step[]>>, appends: Append[],
 *   pauses: Pause[], group_names: Record<string, string>}} Timeline
 * @typedef {{name: string, passed: boolean, detail: string}} Check
 * @typedef {{first: Append, ended_us: number, numbers: string, fate: string}} AppendRow
 */

/**
 * What a reader can choose: an event, a failure or an append. It is about a record, or else about its node's log.
 * @typedef {{at_us: number, raft_group: number | null, node: number, text: string, record?: string}} Subject
 */

const [LEFT, RIGHT, LANE, CLIENT_LANE, TOP] = [76, 20, 34, 20, 40];
/** The least distance between two labels of the time axis, in pixels. */
const TICK_WIDTH = 64;
/** The rows that the table shows before the end of each log, and at each end of a series of lost entries. */
const LAST_ENTRIES = 5;
/** The time in the text of a violated invariant. */
const EXACT_TIME = /\bat (\d+\.\d{6})\b/;

/** @param {string} selector */
const find = (selector) => /** @type {HTMLInputElement} */ (document.querySelector(selector));
/** @param {number} us */
const seconds = (us, digits = 2) => `${(us / 1e6).toFixed(digits)} s`;

/** @type {{title: string, setup: string, checks: Check[], shrunk: string | null, tables: string, events: Subject[],
 *   append_totals: string, append_rows: AppendRow[], timeline: Timeline}} */
const run = JSON.parse(find("#run").textContent ?? "");
const { timeline } = run;
/** @type {{from: number, to: number, at: number, width: number, subject?: Subject}} */
const view = { from: 0, to: timeline.end_us, at: 0, width: 0 };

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

const raftGroup = () => Number(find("#group").value);
const replicas = () => Object.entries(timeline.steps[raftGroup()] ?? {}).filter(([, steps]) => steps.length);
const events = () => run.events.filter((it) => it.raft_group === null || it.raft_group === raftGroup());
/** @param {number} node */
const pausesOf = (node) => timeline.pauses.filter((it) => it.node === node);
/** @param {Append} append */
const nameOf = (append) => `${append.client} ${append.number}`;
/** @param {Append} append */
const outcomeOf = (append) => (append.outcome === "acknowledged" && append.is_stored === false ? "lost" : append.outcome);
/** @param {number} us */
const x = (us) => LEFT + Math.min(Math.max((us - view.from) / (view.to - view.from), 0), 1) * (view.width - LEFT - RIGHT);
/** @param {number} from */
const isVisible = (from, to = from) => to >= view.from && from <= view.to;

/**
 * Shows the first of the labels that fits before another bar covers this one.
 * @param {string} state
 * @param {{from: number, to: number, y: number, covered?: number}} place
 * @param {string[]} labels
 */
function drawBar(state, { from, to, y, covered = to }, labels) {
  if (!isVisible(from, to)) return;
  const svg = find("svg");
  const width = x(to) - x(from);
  const bar = add(svg, "rect", { class: state, x: x(from), y, width: Math.max(width - 1, 1), height: LANE - 6 });
  add(bar, "title", {}, labels[0]);
  const text = labels.find((it) => it.length * 6.5 + 8 < x(Math.min(to, covered)) - x(from));
  if (text) add(svg, "text", { x: x(from) + 4, y: y + 15 }, text);
}

/**
 * @param {number} node
 * @param {Step[]} steps
 * @param {number} y
 */
function drawReplica(node, steps, y) {
  const changes = steps.filter((it, at) => it.role !== steps[at - 1]?.role || it.term !== steps[at - 1].term);
  changes.forEach(({ at_us, role, term }, at) => {
    if (role === "absent") return;
    const labels = role === "down" || role === "wiped" ? [role] : [`${role}, term ${term}`, String(term)];
    const covered = pausesOf(node).find((it) => it.from_us >= Math.max(at_us, view.from))?.from_us;
    drawBar(role, { from: at_us, to: changes[at + 1]?.at_us ?? timeline.end_us, y, covered }, labels);
  });
  pausesOf(node).forEach((it) => drawBar("paused", { from: it.from_us, to: it.to_us ?? timeline.end_us, y }, ["paused"]));
  const commits = steps.filter((it, at) => it.commit > steps[at - 1]?.commit && isVisible(it.at_us));
  const ticks = [...new Set(commits.map((it) => Math.round(x(it.at_us))))];
  add(find("svg"), "path", { class: "commit", d: ticks.map((left) => `M${left} ${y + LANE - 12}h1v6h-1z`).join("") });
}

/** @param {number} height */
function drawAxis(height) {
  const svg = find("svg");
  const least = ((view.to - view.from) * TICK_WIDTH) / (view.width - LEFT - RIGHT);
  const power = 10 ** Math.floor(Math.log10(least));
  const unit = [power, 2 * power, 5 * power].find((it) => it >= least) ?? 10 * power;
  const digits = Math.max(6 - Math.floor(Math.log10(unit)), 0);
  for (let us = Math.ceil(view.from / unit) * unit; us <= view.to; us += unit) {
    add(svg, "rect", { class: "grid", x: x(us), y: 16, width: 1, height });
    add(svg, "text", { x: x(us), y: 12, "text-anchor": "middle" }, seconds(us, digits));
  }
}

function drawLanes() {
  const svg = find("svg");
  const appends = timeline.appends.filter((it) => it.group === raftGroup());
  const clients = [...new Set(appends.map((it) => it.client))].sort();
  const nodes = replicas().map(([node]) => Number(node));
  const clientsTop = TOP + nodes.length * LANE;
  const height = clientsTop + clients.length * CLIENT_LANE;
  // One unit is one pixel, so that the labels keep their size on a narrow screen.
  view.width = Math.max(svg.clientWidth, 2 * (LEFT + RIGHT));
  svg.replaceChildren();
  svg.setAttribute("viewBox", `0 0 ${view.width} ${height}`);
  drawAxis(height);
  add(svg, "text", { y: TOP - 9 }, "faults");
  replicas().forEach(([node, steps], at) => {
    add(svg, "text", { y: TOP + at * LANE + 18 }, `node ${node}`);
    drawReplica(Number(node), steps, TOP + at * LANE);
  });
  clients.forEach((client, at) => add(svg, "text", { y: clientsTop + at * CLIENT_LANE + 12 }, client.slice(0, 11)));
  for (const it of appends.filter((it) => isVisible(it.began_us, it.ended_us))) {
    const y = clientsTop + clients.indexOf(it.client) * CLIENT_LANE;
    const width = Math.max(x(it.ended_us) - x(it.began_us), 3);
    const bar = add(svg, "rect", { class: outcomeOf(it), x: x(it.began_us), y, width, height: 14 });
    add(bar, "title", {}, `${nameOf(it)}: ${outcomeOf(it)}`);
  }
  for (const mark of timeline.marks.filter((it) => isVisible(it.at_us))) {
    const lane = nodes.indexOf(mark.node);
    const [y, length] = lane < 0 ? [TOP - 20, height] : [TOP + lane * LANE - 6, LANE];
    const d = `M${x(mark.at_us) - 6} ${y}h12l-5 9v${length - 9}h-2v${9 - length}z`;
    add(add(svg, "path", { class: mark.is_repair ? "repair" : "fault", d }), "title", {}, `${seconds(mark.at_us)}: ${mark.text}`);
  }
  add(svg, "rect", { id: "cursor", x: x(view.at) - 1, y: 16, width: 2, height });
}

/**
 * A replica's state and log at a moment.
 * @param {Step[]} steps
 * @param {number} us
 */
function replay(steps, us) {
  /** @type {Map<number, Entry>} */
  const log = new Map();
  const past = steps.filter((it) => it.at_us <= us);
  for (const { entries = [], last, snapshot } of past) {
    if (snapshot !== undefined) log.clear();
    entries.forEach((entry, at) => log.set(last - entries.length + 1 + at, entry));
  }
  const state = past.at(-1);
  if (state && state.role !== "absent" && state.role !== "wiped") return { log, ...state };
  return { log, role: state?.role === "wiped" ? "wiped" : "no replica", term: 0, commit: 0, last: 0 };
}

/**
 * The entries that a replica discards or loses at a moment, by index.
 * @param {Step[]} steps
 * @param {number} us
 */
function lostEntries(steps, us) {
  const before = replay(steps, us - 1);
  const after = replay(steps, us);
  const lost = [...before.log].filter(([index, [term]]) => {
    // An entry that moves into a snapshot is not lost.
    const isReplaced = (after.log.get(index)?.[0] ?? term) !== term;
    return index <= before.last && (index > after.last || isReplaced);
  });
  return new Map(lost);
}

/**
 * The index at which any replica of the chosen Raft group wrote a record.
 * @param {string} record
 */
function indexesOf(record) {
  for (const { entries = [], last } of replicas().flatMap(([, steps]) => steps)) {
    const at = entries.findIndex(([, names]) => names.split(", ").includes(record));
    if (at >= 0) return [last - entries.length + 1 + at];
  }
  return [];
}

/**
 * The entries that the chosen subject is about: its record, else those that its node loses, else that node's last one.
 * @returns {{indexes: number[], lost?: Map<number, Entry>}}
 */
function chosenEntries() {
  const { subject } = view;
  if (subject?.record) return { indexes: indexesOf(subject.record) };
  const steps = subject && timeline.steps[raftGroup()]?.[subject.node];
  if (!steps) return { indexes: [] };
  const lost = lostEntries(steps, view.at);
  const all = [...lost.keys()].sort((one, other) => one - other);
  if (!all.length) return { indexes: [replay(steps, view.at).last] };
  return { indexes: [...all.slice(0, LAST_ENTRIES), ...all.slice(-LAST_ENTRIES)], lost };
}

/**
 * @param {Element} parent
 * @param {Entry} entry
 */
function addEntry(parent, [term, name]) {
  parent.append(`${name} `);
  add(parent, "small", {}, `(term ${term})`);
}

function drawLogs() {
  const table = find("#logs");
  const logs = replicas().map(([node, steps]) => ({ node: Number(node), ...replay(steps, view.at) }));
  const chosen = chosenEntries();
  table.replaceChildren();
  const head = add(table, "tr");
  add(head, "th", {}, "index");
  for (const { node, role, term, last } of logs) {
    const isPaused = pausesOf(node).some((it) => it.from_us <= view.at && view.at < (it.to_us ?? Infinity));
    const text = `node ${node}\n${isPaused ? "paused " : ""}${role}${last ? `\nterm ${term}` : ""}`;
    add(head, "th", { class: isPaused ? "paused" : role }, text);
  }
  const ends = logs.flatMap((it) => [it.commit, ...Array.from({ length: LAST_ENTRIES }, (_, back) => it.last - back)]);
  const indexes = [...new Set([...ends, ...chosen.indexes])].filter((index) => index > 1).sort((one, other) => one - other);
  indexes.forEach((index, at) => {
    if (index > (indexes[at - 1] ?? 1) + 1) add(add(table, "tr"), "td", { colspan: logs.length + 1 }, "…");
    const isChosen = chosen.indexes.includes(index);
    const row = add(table, "tr", isChosen ? { class: "chosen" } : {});
    add(row, "th", {}, String(index));
    for (const { node, log, commit, last } of logs) {
      const cell = add(row, "td", index > last ? {} : { class: index > commit ? "uncommitted" : "committed" });
      const isOwn = node === view.subject?.node;
      const lost = isOwn && chosen.lost?.get(index);
      const entry = log.get(index);
      if (isOwn && isChosen) cell.setAttribute("aria-current", "true");
      if (lost) addEntry(add(cell, "del"), lost);
      if (index > last) continue;
      if (entry) addEntry(cell, entry);
      else cell.append("in a snapshot");
    }
  });
}

function listEvents() {
  find("#events").replaceChildren();
  for (const event of events()) {
    const button = add(add(find("#events"), "li"), "button");
    add(button, "time", {}, seconds(event.at_us));
    add(button, "span", {}, event.text);
    button.addEventListener("click", () => reveal(event));
  }
}

function markEvents() {
  const buttons = find("#events").querySelectorAll("button");
  events().forEach((event, number) => {
    buttons[number].classList.toggle("later", event.at_us > view.at);
    buttons[number].ariaCurrent = event === view.subject ? "true" : null;
  });
}

/** @param {number} us */
function moveTo(us, span = view.to - view.from) {
  view.at = Math.min(Math.max(us, 0), timeline.end_us);
  if (view.subject && Math.min(view.subject.at_us, timeline.end_us) !== view.at) view.subject = undefined;
  span = Math.min(Math.max(span, 20_000), timeline.end_us);
  if (span !== view.to - view.from || !isVisible(view.at)) {
    view.from = Math.min(Math.max(view.at - span / 2, 0), timeline.end_us - span);
    view.to = view.from + span;
    drawLanes();
  }
  find("#time").value = String(view.at);
  find("output").textContent = find("#moment").textContent = seconds(view.at, 3);
  find("#about").textContent = view.subject?.text ?? "";
  find("#cursor").setAttribute("x", String(x(view.at) - 1));
  markEvents();
  drawLogs();
}

function drawRaftGroup() {
  listEvents();
  drawLanes();
}

/** Scrolls only the list, and not the page. */
function scrollEvents() {
  const list = find("#events");
  const latest = [...list.querySelectorAll("button")].findLast((it) => !it.classList.contains("later"));
  list.scrollTop = (latest?.offsetTop ?? 0) - list.clientHeight / 2;
}

/** @param {Subject} subject */
function choose(subject) {
  const { raft_group, at_us } = subject;
  if (raft_group !== null && raft_group !== raftGroup() && raft_group in timeline.steps) {
    find("#group").value = String(raft_group);
    drawRaftGroup();
  }
  view.subject = subject;
  moveTo(at_us);
  if (!run.events.includes(subject)) scrollEvents();
}

/**
 * Also scrolls to the subject's entry, which on a phone is far from its button.
 * @param {Subject} subject
 */
function reveal(subject) {
  choose(subject);
  find("#about").scrollIntoView({ block: "nearest" });
  document.querySelector("#logs [aria-current]")?.scrollIntoView({ block: "nearest", inline: "nearest" });
}

/**
 * @param {Append} append
 * @param {string} text
 * @returns {Subject}
 */
function subjectOfAppend(append, text) {
  return { at_us: append.ended_us, raft_group: append.group, node: append.node, text, record: nameOf(append) };
}

/**
 * Locates a failure by what its text names, so that the page need not know the kinds of checks.
 * @param {Check} check
 * @returns {Subject}
 */
function subjectOfFailure({ name, detail }) {
  const text = `FAILED: ${name}`;
  const exact = EXACT_TIME.exec(detail);
  const record = /"([^"]+ \d+)"/.exec(detail)?.[1];
  const append = timeline.appends.find((it) => nameOf(it) === record);
  if (append && !exact) return subjectOfAppend(append, text);
  const time = exact ?? /\bat (\d+\.\d+) s\b/.exec(detail) ?? /\bfrom (\d+\.\d+) s\b/.exec(`${name} ${detail}`);
  const node = Number(/\bnode (\d+)/.exec(detail)?.[1] ?? 0);
  const named = /\bgroup (\d+)/.exec(detail);
  const raft_group = named && Number(named[1]);
  if (!time) return { at_us: timeline.end_us, raft_group, node, text };
  // A rounded time may be just before the event that it means.
  const event = run.events.findLast((it) => it.node === node && seconds(it.at_us) === `${time[1]} s`);
  return { at_us: event?.at_us ?? Math.round(Number(time[1]) * 1e6), raft_group, node, text };
}

function listChecks() {
  for (const check of run.checks) {
    const item = add(find("#checks"), "li", { class: check.passed ? "passed" : "failed" });
    add(item, "b", {}, check.passed ? "ok" : "FAILED");
    item.append(`${check.name}: ${check.detail}`);
    if (!check.passed) add(item, "button", {}, "Show").addEventListener("click", () => reveal(subjectOfFailure(check)));
  }
  find("#shrunk").hidden = !run.shrunk;
  if (run.shrunk) find("#shrunk").textContent = `Shrunk: ${run.shrunk}.`;
}

function listAppends() {
  find("#tables").textContent = run.tables;
  find("#totals").textContent = run.append_totals;
  if (!run.append_rows.length) return;
  const table = find("#appends table");
  const hasSeveralGroups = new Set(run.append_rows.map((it) => it.first.group)).size > 1;
  const head = add(table, "tr");
  ["time", "client", "appends", ...(hasSeveralGroups ? ["Raft group"] : []), "outcome"].forEach((it) => add(head, "th", {}, it));
  for (const { first, ended_us, numbers, fate } of run.append_rows) {
    const row = add(table, "tr");
    add(row, "td", {}, `${seconds(first.began_us)} to ${seconds(ended_us)}`);
    add(row, "td", {}, first.client);
    add(add(row, "td"), "button", {}, numbers);
    if (hasSeveralGroups) add(row, "td", {}, String(first.group));
    const outcome = add(row, "td");
    add(outcome, "i", { class: outcomeOf(first) });
    outcome.append(fate);
    row.addEventListener("click", () => reveal(subjectOfAppend(first, `${nameOf(first)}: ${fate}`)));
  }
}

/** Other checks often fail because of a violated invariant, so it comes first. */
function firstFailure() {
  const failed = run.checks.filter((it) => !it.passed);
  const invariants = failed.filter((it) => EXACT_TIME.test(it.detail));
  const subjects = (invariants.length ? invariants : failed).map(subjectOfFailure);
  return subjects.sort((one, other) => one.at_us - other.at_us).at(0);
}

document.title = find("h1").textContent = run.title;
find("#setup").textContent = run.setup;
listChecks();
listAppends();
for (const group of Object.keys(timeline.steps)) {
  const option = add(find("#group"), "option", { value: group }, group === "0" ? "cluster metadata" : run.timeline.group_names[group] ?? `Raft group ${group}`);
  option.toggleAttribute("selected", group === "1");
}
find("#group").onchange = () => {
  if (view.subject?.raft_group !== null) view.subject = undefined;
  drawRaftGroup();
  moveTo(view.at);
  scrollEvents();
};
find("#time").max = String(timeline.end_us);
find("#time").oninput = () => moveTo(Number(find("#time").value));
find("#in").onclick = () => moveTo(view.at, (view.to - view.from) / 3);
find("#out").onclick = () => moveTo(view.at, (view.to - view.from) * 3);
find("svg").onpointerdown = find("svg").onpointermove = (event) => {
  const box = find("svg").getBoundingClientRect();
  const part = (((event.clientX - box.left) / box.width) * view.width - LEFT) / (view.width - LEFT - RIGHT);
  if (event.buttons) moveTo(view.from + Math.min(Math.max(part, 0), 1) * (view.to - view.from));
};
window.onresize = drawLanes;
drawRaftGroup();
const failure = firstFailure();
if (failure) {
  choose(failure);
} else {
  // The logs differ most just before the first repair.
  const repair = timeline.marks.find((it) => it.is_repair);
  moveTo(repair ? repair.at_us - 1000 : timeline.end_us);
  scrollEvents();
}
