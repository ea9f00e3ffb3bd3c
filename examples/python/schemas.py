"""Registers an Avro schema, produces a record with it, and decodes the record with the schema from the registry."""

import os
from contextlib import closing

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

SERVERS = os.getenv("BOOTSTRAP_SERVERS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420")
REGISTRY = os.getenv("SCHEMA_REGISTRY_URL", "http://127.0.0.1:7400")
SCHEMA = """{"type": "record", "name": "Shipment", "fields": [
    {"name": "item", "type": "string"},
    {"name": "quantity", "type": "int"}]}"""


def check_delivery(error, _record):
    if error:
        raise KafkaException(error)


config = {
    "bootstrap.servers": SERVERS,
    "group.id": "warehouse",
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
}
with SchemaRegistryClient({"url": REGISTRY}) as registry, closing(Consumer(config)) as consumer:
    serialize, deserialize = AvroSerializer(registry, SCHEMA), AvroDeserializer(registry)
    context = SerializationContext("shipments", MessageField.VALUE)

    # The first call registers the schema as `shipments-value`, and fails if that is an incompatible change.
    value = serialize({"item": "mugs", "quantity": 2}, context)
    producer = Producer({"bootstrap.servers": SERVERS, "enable.idempotence": True})
    producer.produce("shipments", value, on_delivery=check_delivery)
    producer.flush()

    consumer.subscribe(["shipments"])
    record = consumer.poll()
    if record.error():
        raise KafkaException(record.error())
    shipment = deserialize(record.value(), context)
    print(f"shipped {shipment['quantity']} {shipment['item']}")
    consumer.commit(record, asynchronous=False)
