"""Logs in over TLS with a Kafka client and an etcd client. Needs `balsa up --secure`."""

import os
from urllib.parse import urlsplit

import etcd3
from confluent_kafka import KafkaException, Producer

SERVERS = os.getenv("BOOTSTRAP_SERVERS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420")
ENDPOINT = urlsplit(os.getenv("ETCD_ENDPOINTS", "https://127.0.0.1:7400").split(",")[0])  # etcd3 takes only one.
CA_FILE, USER, PASSWORD = os.environ["BALSA_TLS_CA"], os.environ["BALSA_USER"], os.environ["BALSA_PASSWORD"]


def report_delivery(error, record):
    if error:
        raise KafkaException(error)
    print(f"produced at offset {record.offset()}")


# Consumers and admin clients take the same settings.
connection = {
    "bootstrap.servers": SERVERS,
    "security.protocol": "SASL_SSL",
    "ssl.ca.location": CA_FILE,
    "sasl.mechanism": "SCRAM-SHA-256",
    "sasl.username": USER,
    "sasl.password": PASSWORD,
}
producer = Producer({**connection, "enable.idempotence": True, "delivery.timeout.ms": 30_000})
producer.produce("logins", USER, on_delivery=report_delivery)
producer.flush()

with etcd3.client(ENDPOINT.hostname, ENDPOINT.port, ca_cert=CA_FILE, user=USER, password=PASSWORD, timeout=30) as etcd:
    print(f"put at revision {etcd.put('/logins/last', USER).header.revision}")
