// The page's one stream, and its user's token. `EventSource` can't send a token, so the events are read with `fetch`.

/** A node that says nothing for so long counts as gone: a frozen one keeps its connections. */
const SILENCE_MS = 8000;
const RETRY_MS = 1000;

/** It lasts as long as the tab, and no other origin can read it. The password is never kept. */
export const token = {
  get: () => sessionStorage.getItem("token"),
  forget: () => sessionStorage.removeItem("token"),
};

/** Asks the node as the user. Throws an error with the answer's `status` if that refuses. */
export async function ask(path, options = {}) {
  const headers = { ...(token.get() && { authorization: `Bearer ${token.get()}` }), ...options.headers };
  const answer = await fetch(path, { ...options, headers });
  if (answer.ok) return answer;
  const text = await answer.text();
  const told = answer.headers.get("content-type") === "application/json" ? JSON.parse(text) : { error: text };
  throw refusal({ error: told.error ?? told.message, status: answer.status });
}

const refusal = ({ error, status }) => Object.assign(new Error(error), { status });

export async function logIn(user, password) {
  const pair = String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`));
  const answer = await ask("token", { method: "POST", headers: { authorization: `Basic ${btoa(pair)}` } });
  sessionStorage.setItem("token", (await answer.json()).token);
}

/**
 * Follows the overview until the returned function is called. `hear(name, data, id)` gets each event, and `lose(error)`
 * each break. After a break it tries again, unless the node wants a user.
 */
export function follow(query, hear, lose) {
  let attempt, timer, isOver = false;
  const later = (work, ms) => {
    clearTimeout(timer);
    timer = setTimeout(work, ms);
  };
  async function connect() {
    attempt = new AbortController();
    const expectMore = () => later(() => attempt.abort(), SILENCE_MS);
    try {
      expectMore();
      const answer = await ask(`overview?${query}`, { signal: attempt.signal });
      for await (const { event = "record", data, id } of events(answer.body, expectMore)) {
        if (isOver) return;
        if (event === "failure") throw refusal(JSON.parse(data));
        hear(event, data && JSON.parse(data), id);
      }
      throw new Error("the stream has ended");
    } catch (error) {
      if (isOver) return;
      attempt.abort();
      later(() => error.status !== 401 && connect(), RETRY_MS);
      lose(error);
    }
  }
  connect();
  return () => {
    isOver = true;
    clearTimeout(timer);
    attempt.abort();
  };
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
