// Writes exactly one invoice for each order: a transaction commits the invoice and the order's offset together.

import { Kafka, logLevel } from "kafkajs";

const brokers = (process.env.BOOTSTRAP_SERVERS ?? "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420").split(",");
const items = ["tea", "mugs"];
const groupId = "billing";

const kafka = new Kafka({ brokers, logLevel: logLevel.ERROR });
// Run one instance only. kafkajs fences a stale instance by its transactional id alone, not by its group membership,
// so several instances would need one id for each input partition.
const producer = kafka.producer({ transactionalId: "billing-1", idempotent: true, maxInFlightRequests: 1 });
const consumer = kafka.consumer({ groupId, readUncommitted: false, maxWaitTimeInMs: 500 });

async function transact(work) {
  const transaction = await producer.transaction();
  try {
    await work(transaction);
  } catch (error) {
    await transaction.abort();
    console.log(`aborted: ${error.message}`);
    throw error;
  }
  // A failed commit may have happened. The producer then refuses new transactions, so the program exits, and the
  // next run resumes at the committed offsets.
  await transaction.commit();
}

let failOnce = true;

async function invoice(transaction, { topic, partition, message }) {
  const value = `order ${message.offset}: ${message.value}`;
  await transaction.send({ topic: "invoices", messages: [{ key: message.key, value }] });
  // Only for the demonstration: fail after the invoice is in the log.
  if (failOnce) {
    failOnce = false;
    throw new Error("simulated failure");
  }
  const partitions = [{ partition, offset: String(BigInt(message.offset) + 1n) }];
  await transaction.sendOffsets({ consumerGroupId: groupId, topics: [{ topic, partitions }] });
}

try {
  await producer.connect();
  // The first transaction fences any earlier run. Always have one, even an empty one, before the consumer starts.
  const messages = items.map((value) => ({ key: "alice", value }));
  await transact((transaction) => transaction.send({ topic: "orders", messages }));

  await consumer.connect();
  await consumer.subscribe({ topics: ["orders"], fromBeginning: true });
  let invoiced = 0;
  await new Promise((resolve, reject) => {
    // If this function throws, kafkajs logs the error and delivers the order again.
    const eachMessage = async (order) => {
      await transact((transaction) => invoice(transaction, order));
      if (++invoiced === items.length) resolve(); // A service would run until it is stopped.
    };
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
    consumer.run({ autoCommit: false, eachMessage }).catch(reject);
  });
  console.log(`committed ${invoiced} invoices`);
} finally {
  await consumer.disconnect(); // Waits for the current transaction.
  await producer.disconnect();
}
