// Starts a throwaway cluster, and kills a leader between two orders.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { promisify } from "node:util";
import { Kafka, logLevel } from "kafkajs";

const balsa = process.env.BALSA_PROGRAM ?? "balsa";

test("orders survive a failover", { timeout: 120_000 }, async (t) => {
  const cluster = await startCluster(t);
  const brokers = cluster.bootstrap_servers.split(",");
  const kafka = new Kafka({ brokers, retry: { retries: 30, maxRetryTime: 1000 }, logLevel: logLevel.NOTHING });
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1 });
  const consumer = kafka.consumer({ groupId: "shop", maxWaitTimeInMs: 500 });
  try {
    await producer.connect();
    await producer.send({ topic: "orders", messages: [{ value: "tea" }] });
    await promisify(execFile)(balsa, ["fault", "kill", "--leader", "orders", "--dir", cluster.dir]);
    await producer.send({ topic: "orders", messages: [{ value: "mugs" }] });
    assert.deepEqual(await readAll(consumer, "orders"), ["tea", "mugs"]);
  } finally {
    await Promise.all([consumer.disconnect(), producer.disconnect()]);
  }
});

// Starts three nodes, which stop and remove their data when the test ends.
async function startCluster(t) {
  const up = spawn(balsa, ["up", "--temporary"], { stdio: ["ignore", "pipe", "inherit"] });
  await once(up, "spawn");
  const exited = once(up, "exit");
  t.after(async () => {
    up.kill();
    await exited;
  });
  for await (const line of createInterface({ input: up.stdout })) return JSON.parse(line);
  throw new Error("the cluster did not start");
}

// Reads to the end of the topic's only partition, so that duplicates would show.
async function readAll(consumer, topic) {
  await consumer.connect();
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  return new Promise((resolve, reject) => {
    const values = new Map(); // By offset, because a consumer that rejoins its group can get a record again.
    const eachBatch = async ({ batch }) => {
      for (const { offset, value } of batch.messages) values.set(offset, value.toString());
      if (batch.offsetLag() === "0") resolve([...values.values()]);
    };
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
    consumer.run({ autoCommit: false, eachBatch }).catch(reject);
  });
}
