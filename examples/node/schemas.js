// Registers an Avro schema, produces a record with it, and decodes the record with the schema from the registry.

import { SchemaRegistry, SchemaType } from "@kafkajs/confluent-schema-registry";
import { Kafka, logLevel } from "kafkajs";

const brokers = (process.env.BOOTSTRAP_SERVERS ?? "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420").split(",");
const registry = new SchemaRegistry({ host: process.env.SCHEMA_REGISTRY_URL ?? "http://127.0.0.1:7400" });
const schema = `{"type": "record", "name": "Shipment", "fields": [
  {"name": "item", "type": "string"},
  {"name": "quantity", "type": "int"}]}`;

// Registering a schema again returns the same id. An incompatible change fails.
const { id } = await registry.register({ type: SchemaType.AVRO, schema }, { subject: "shipments-value" });

const kafka = new Kafka({ brokers, logLevel: logLevel.ERROR });
const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1 });
const consumer = kafka.consumer({ groupId: "warehouse", maxWaitTimeInMs: 500 });
try {
  await producer.connect();
  const value = await registry.encode(id, { item: "mugs", quantity: 2 });
  await producer.send({ topic: "shipments", messages: [{ value }] });

  await consumer.connect();
  await consumer.subscribe({ topics: ["shipments"], fromBeginning: true });
  await new Promise((resolve, reject) => {
    const eachMessage = async ({ message }) => {
      const shipment = await registry.decode(message.value);
      console.log(`shipped ${shipment.quantity} ${shipment.item}`);
      resolve();
    };
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
    consumer.run({ eachMessage }).catch(reject);
  });
} finally {
  await Promise.all([consumer.disconnect(), producer.disconnect()]);
}
