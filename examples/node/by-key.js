// Withdraws from an account until it is empty. However many copies run, the balance never goes below zero.
// Needs `balsa topic create accounts --index`.

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

const servers = (process.env.BOOTSTRAP_SERVERS ?? "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420").split(",");
let node = 0;

/**
 * Repeats a request unchanged, on one node after another, until it succeeds or its condition fails.
 * @param {RequestInit} request
 */
async function send(request) {
  let failure;
  for (const deadline = Date.now() + 30_000; Date.now() < deadline; node = (node + 1) % servers.length) {
    try {
      const url = `http://${servers[node]}/topics/accounts/keys/ada`;
      const response = await fetch(url, { ...request, signal: AbortSignal.timeout(3000) });
      const { ok, status, headers } = response;
      const body = await response.text();
      if (ok || status === 412) return { ok, body, version: headers.get("ETag") ?? "" };
      failure = body;
      if (![409, 429, 503, 504].includes(status)) break;
    } catch (error) {
      failure = error;
    }
    await sleep(100);
  }
  throw new Error(`the request failed, and a write may have happened: ${failure}`);
}

/**
 * Returns whether the condition held. With the same Idempotency-Key, a retry gets the first attempt's result.
 * @param {number} balance
 * @param {Record<string, string>} condition
 */
async function put(balance, condition) {
  const headers = { ...condition, "Idempotency-Key": randomUUID() };
  return (await send({ method: "PUT", headers, body: String(balance) })).ok;
}

await put(500, { "If-None-Match": "*" }); // Refused if another copy has opened the account.
let withdrawn = 0;
for (;;) {
  const { body, version } = await send({ method: "GET" });
  if (Number(body) < 10) break;
  if (await put(Number(body) - 10, { "If-Match": version })) withdrawn += 10;
}
console.log(`withdrew ${withdrawn}`);
