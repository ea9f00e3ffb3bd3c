// The page's requests, its event stream and the user's login token. `EventSource` cannot send a token, so the events are read
// with `fetch`.

import { noteLogin } from "./logout.js";
import { renew } from "./sign-on.js";

/** A node that sends nothing for this long is treated as down, because a frozen node keeps its connections open. */
const SILENCE_MS = 8000;
const RETRY_MS = 1000;
/** Longer than the node's own timeouts. */
const REQUEST_MS = 40_000;
const NOT_RESPONDING = "The node is not responding.";

/** It lasts as long as the tab, and no other origin can read it. The password is never kept. */
export const token = {
  get: () => sessionStorage.getItem("token"),
  /** A stream outlives a token from a password, so the page compares its expiry with the node's time. */
  hasExpired: (nowMs) => nowMs >= (sessionStorage.getItem("expires") ?? Infinity),
  forget: () => ["token", "expires", "renewal"].forEach((name) => sessionStorage.removeItem(name)),
};

/** Sends a request with the user's token. If it fails, throws an error with the response's `status`. */
export async function ask(path, options = {}) {
  const outage = await renew();
  // The node offers no Basic challenge to this page, because the browser would open its own dialog.
  const sent = token.get();
  const headers = { "x-requested-with": "balsa", ...(sent && { authorization: `Bearer ${sent}` }), ...options.headers };
  const answer = await fetch(path, { ...options, headers }).catch(unreachable);
  if (answer.ok) return answer;
  if (outage && answer.status === 401) throw outage;
  const error = refusal({ error: await reasonOf(answer), status: answer.status });
  if (answer.status === 401 && sent && sent === token.get()) dispatchEvent(new CustomEvent("login-ended", { detail: error }));
  throw error;
}

const unreachable = () => Promise.reject(new Error(NOT_RESPONDING));

/** The node sends JSON or plain text. A proxy may send a whole page, or nothing. */
async function reasonOf(answer) {
  const type = answer.headers.get("content-type") ?? "";
  const told = type.endsWith("json") ? await answer.json().catch(() => null) : type.startsWith("text/plain") && { error: await answer.text().catch(() => "") };
  const reason = told?.error ?? told?.message;
  return typeof reason === "string" && reason.trim() ? reason.replace(/^etcdserver: (mvcc: )?/, "") : `The request failed with HTTP status ${answer.status}.`;
}

const refusal = ({ error, status }) => Object.assign(new Error(error), { status });

/** GETs JSON, or POSTs `body`. An error says whether the request `mayHaveHappened`. */
export async function json(path, body, headers) {
  try {
    return await (await ask(path, { method: body ? "POST" : "GET", body, headers, signal: AbortSignal.timeout(REQUEST_MS) })).json();
  } catch (error) {
    throw Object.assign(error.status ? error : new Error(NOT_RESPONDING), { mayHaveHappened: !(error.status < 500) });
  }
}

export const call = (name, request = {}) => json(`console/${name}`, JSON.stringify(request));

export async function logIn(user, password) {
  token.forget();
  const pair = String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`));
  const answer = await ask("token", { method: "POST", headers: { authorization: `Basic ${btoa(pair)}` } });
  const issued = await answer.json();
  sessionStorage.setItem("token", issued.token);
  sessionStorage.setItem("expires", issued.ends_ms);
  noteLogin();
}

/** Asks the cluster to refuse a token. The request has no timeout and outlives the tab, so a node that hangs gets it later. */
export async function endToken(ended) {
  const headers = { "x-requested-with": "balsa", authorization: `Bearer ${ended}` };
  const answer = await fetch("token", { method: "DELETE", headers, keepalive: true }).catch(unreachable);
  if (!answer.ok && answer.status !== 401) throw new Error(await reasonOf(answer));
}

/**
 * Follows the overview until the returned function is called. `hear(name, data, id)` gets each event, and `lose(error)`
 * each disconnect. It then reconnects, unless the node requires a login. The function returns the `place` at which to resume.
 */
export function follow(query, hear, lose, place = []) {
  let attempt, timer, isOver = false;
  const later = (work, ms) => {
    clearTimeout(timer);
    timer = setTimeout(work, ms);
  };
  /** `position` is the id of the last event, if a stream is resumed. */
  async function connect(position, hasRecords = true) {
    [attempt, place] = [new AbortController(), [position, hasRecords]];
    const expectMore = () => later(() => attempt.abort(), SILENCE_MS);
    try {
      expectMore();
      const [isResumed, wanted] = [!!position, new URLSearchParams(query)];
      if (!hasRecords) wanted.set("records", false);
      const answer = await ask(`overview?${wanted}`, { signal: attempt.signal, headers: position && { "last-event-id": position } });
      for await (const { event = "record", data, id } of events(answer.body, expectMore)) {
        if (isOver) return;
        // A stream ends with its token. The next one has a renewed token, or is refused.
        if (event === "failure" && JSON.parse(data).status === 401) return connect(position, hasRecords);
        if (event === "failure") throw refusal(JSON.parse(data));
        position = id ?? position;
        hasRecords &&= event !== "end";
        place = [position, hasRecords];
        if (!(isResumed && event === "start")) hear(event, data && (event === "record" ? parseRecord(data) : JSON.parse(data)), id);
      }
      throw new Error("the stream was closed");
    } catch (error) {
      if (isOver) return;
      attempt.abort();
      later(() => error.status !== 401 && connect(), RETRY_MS);
      lose(error);
    }
  }
  connect(...place);
  return () => {
    isOver = true;
    clearTimeout(timer);
    attempt.abort();
    return place;
  };
}

/** JavaScript rounds long numbers, so a record also gets their `digits`. They come before its key. */
function parseRecord(text) {
  const numbers = text.slice(0, text.indexOf(',"key":')).matchAll(/"(\w+)":(\d+)/g);
  return { ...JSON.parse(text), digits: Object.fromEntries(Array.from(numbers, ([, name, digits]) => [name, digits])) };
}

/** The fields of each event, as the node writes them: one line each. */
async function* events(body, onBytes) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", read; !(read = await reader.read()).done; ) {
    onBytes();
    const blocks = (rest + read.value).split("\n\n");
    rest = blocks.pop();
    for (const block of blocks) {
      const field = (line) => [line.slice(0, line.indexOf(":")), line.slice(line.indexOf(":") + 2)];
      const fields = Object.fromEntries(block.split("\n").map(field));
      if (fields.data || fields.id) yield fields;
    }
  }
}
