// Produces two records, and consumes them in a consumer group, at least once.

import { Kafka, logLevel } from "kafkajs";

const brokers = (process.env.BOOTSTRAP_SERVERS ?? "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420").split(",");
const items = ["tea", "mugs"];

const kafka = new Kafka({ brokers, logLevel: logLevel.ERROR });
const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1 });
const consumer = kafka.consumer({ groupId: "checkout", maxWaitTimeInMs: 500 });
try {
  await producer.connect();
  // Keep each call to one partition: kafkajs 2.2 can lose records if a call spans several nodes and one of them dies.
  await producer.send({ topic: "carts", messages: items.map((value) => ({ key: "alice", value })) });

  await consumer.connect();
  await consumer.subscribe({ topics: ["carts"], fromBeginning: true });
  await new Promise((resolve, reject) => {
    let consumed = 0;
    // kafkajs commits an offset only after this function has returned, so a crash loses nothing.
    const eachMessage = async ({ message }) => {
      console.log(`consumed ${message.value} at offset ${message.offset}`);
      if (++consumed === items.length) resolve(); // A service would run until it is stopped.
    };
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
    consumer.run({ eachMessage }).catch(reject);
  });
} finally {
  await Promise.all([consumer.disconnect(), producer.disconnect()]);
}
