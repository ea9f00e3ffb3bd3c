// Logs in over TLS with a Kafka client and an etcd client. Needs `balsa up --secure`.

import { readFileSync } from "node:fs";
import { Etcd3 } from "etcd3";
import { Kafka, logLevel } from "kafkajs";

const brokers = (process.env.BOOTSTRAP_SERVERS ?? "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420").split(",");
const endpoints = process.env.ETCD_ENDPOINTS ?? "https://127.0.0.1:7400,https://127.0.0.1:7410,https://127.0.0.1:7420";
const { BALSA_TLS_CA: caFile, BALSA_USER: username, BALSA_PASSWORD: password } = process.env;
if (!caFile || !username || !password) throw new Error("set BALSA_TLS_CA, BALSA_USER and BALSA_PASSWORD");
const ca = readFileSync(caFile);

const kafka = new Kafka({
  brokers,
  ssl: { ca },
  sasl: { mechanism: "scram-sha-256", username, password },
  connectionTimeout: 10_000, // The default allows only a second, including the TLS handshake.
  logLevel: logLevel.ERROR,
});
const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1 });
try {
  await producer.connect();
  const [{ baseOffset }] = await producer.send({ topic: "logins", messages: [{ value: username }] });
  console.log(`produced at offset ${baseOffset}`);
} finally {
  await producer.disconnect();
}

const etcd = new Etcd3({
  hosts: endpoints.split(","),
  credentials: { rootCertificate: ca },
  auth: { username, password },
});
try {
  const { header } = await etcd.put("/logins/last").value(username);
  console.log(`put at revision ${header.revision}`);
} finally {
  etcd.close();
}
