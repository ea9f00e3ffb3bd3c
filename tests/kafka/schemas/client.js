// kafkajs and its registry client, which takes only one URL. `run` describes the requests.

const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");
const { Kafka, logLevel } = require("kafkajs");
const { randomUUID } = require("node:crypto");
const { createInterface } = require("node:readline");

const kafka = (brokers) => new Kafka({ brokers, logLevel: logLevel.NOTHING });

async function register(registry, { subject, schema }) {
  try {
    const { id } = await registry.register({ type: schema.schemaType, ...schema }, { subject });
    return { id };
  } catch (error) {
    if (!error.status) throw error;
    return { status: error.status, message: error.message };
  }
}

async function produce(registry, { live, topic, id, value }) {
  const producer = kafka(live).producer();
  await producer.connect();
  await producer.send({ topic, messages: [{ value: await registry.encode(id, value) }] });
  producer.disconnect().catch(() => {}); // Not awaited; see `consume`.
  return {};
}

/** Leaves the consumer running, because `disconnect` can hang after a broker has left. */
async function consume(registry, { live, topic, count }) {
  const [consumer, values] = [kafka(live).consumer({ groupId: randomUUID(), sessionTimeout: 10_000 }), new Map()];
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  // A consumer that rejoins its group can get an offset again.
  const add = ({ offset, value }) => values.set(offset, value).size;
  await new Promise((done) => consumer.run({ eachMessage: async ({ message }) => add(message) === count && done() }));
  return Promise.all([...values.values()].map((value) => registry.decode(value)));
}

async function main() {
  for await (const line of createInterface({ input: process.stdin })) {
    const request = JSON.parse(line);
    const registry = new SchemaRegistry({ host: `http://${request.live.at(-1)}` });
    console.log(JSON.stringify(await { register, produce, consume }[request.action](registry, request)));
  }
  process.exit();
}

main();
