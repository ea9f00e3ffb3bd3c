// Shows which lines differ between two texts.

import { counted, h } from "./dom.js";

/** Beyond this many pairs of lines, all between the first and the last change counts as replaced. */
const PAIRS_MAX = 4e6;
const CONTEXT_LINES = 3;
const LINES_MAX = 2000;

/** `[sign, line]` for each line of both, by their longest common subsequence. */
export function edits(before, after) {
  let [head, tail] = [0, 0];
  const shorter = Math.min(before.length, after.length);
  while (head < shorter && before[head] === after[head]) head++;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const [a, b] = [before, after].map((lines) => lines.slice(head, lines.length - tail));
  const width = b.length + 1;
  const common = a.length * b.length <= PAIRS_MAX && new Uint16Array((a.length + 1) * width);
  const at = (i, j) => (common ? common[i * width + j] : 0);
  for (let i = a.length - 1; common && i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) common[i * width + j] = a[i] === b[j] ? at(i + 1, j + 1) + 1 : Math.max(at(i + 1, j), at(i, j + 1));
  }
  const kept = (line) => [" ", line];
  const lines = before.slice(0, head).map(kept);
  for (let [i, j] = [0, 0]; i < a.length || j < b.length; ) {
    if (a[i] === b[j]) lines.push(kept(a[i++])), j++;
    else if (j === b.length || (i < a.length && at(i + 1, j) >= at(i, j + 1))) lines.push(["-", a[i++]]);
    else lines.push(["+", b[j++]]);
  }
  return lines.concat(before.slice(before.length - tail).map(kept));
}

export function diff(before, after) {
  if (before === after) return h("p.remark", "There is no difference.");
  const all = edits(before.split("\n"), after.split("\n"));
  const isNear = (place) => all.slice(Math.max(0, place - CONTEXT_LINES), place + CONTEXT_LINES + 1).some(([sign]) => sign !== " ");
  const shown = all.flatMap((line, place) => (isNear(place) ? [line] : place && !isNear(place - 1) ? [] : [[" ", "…"]]));
  const line = ([sign, text]) => h({ "+": "ins", "-": "del" }[sign] ?? "span.dim", `${sign} ${text}\n`);
  return h("pre.code.diff", { tabindex: 0 }, shown.slice(0, LINES_MAX).map(line), shown.length > LINES_MAX && `and ${counted(shown.length - LINES_MAX, "more line")}`);
}
