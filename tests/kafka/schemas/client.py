"""Confluent's serializers with their default settings, so they register their schemas themselves. `run` describes the requests."""

import json
import subprocess
import sys
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory

SERVERS = sys.argv[1]


def message_class(schema):
    Path("order.proto").write_text(schema.schema_str)
    subprocess.run(["protoc", "--include_imports", "--descriptor_set_out=order.pb", "order.proto"], check=True)
    return message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(Path("order.pb").read_bytes()).file)["shop.Order"]


def kafka_settings(request):
    return {"bootstrap.servers": ",".join(request["live"]), "log_level": 2}


def register(registry, schema, request):
    try:
        return {"id": registry.register_schema(request["subject"], schema)}
    except SchemaRegistryError as error:
        return {"status": error.http_status_code, "message": error.error_message}


def produce(registry, schema, request):
    topic, value = request["topic"], request["value"]
    if schema.schema_type == "AVRO":
        serializer = AvroSerializer(registry, schema)
    elif schema.schema_type == "JSON":
        serializer = JSONSerializer(schema, registry)
    else:
        value = message_class(schema)(**value)
        serializer = ProtobufSerializer(type(value), registry)
    producer, errors = Producer(kafka_settings(request)), []
    encoded = serializer(value, SerializationContext(topic, MessageField.VALUE))
    producer.produce(topic, encoded, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    assert errors == [None], errors
    return {}


def consume(registry, schema, request):
    if schema.schema_type == "AVRO":
        deserializer = AvroDeserializer(registry)
    elif schema.schema_type == "JSON":
        deserializer = JSONDeserializer(None, schema_registry_client=registry)
    else:
        deserializer = ProtobufDeserializer(message_class(schema), schema_registry_client=registry)
    consumer = Consumer(kafka_settings(request) | {"group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(request["topic"], 0, 0)])
    records = consumer.consume(request["count"])
    consumer.close()
    return [deserializer(record.value(), SerializationContext(record.topic(), MessageField.VALUE)) for record in records]


for request in map(json.loads, sys.stdin):
    action = {"register": register, "produce": produce, "consume": consume}[request["action"]]
    # The list includes the dead node, whose retries would take seconds by default.
    urls = ",".join(f"http://{server}" for server in SERVERS.split(","))
    with SchemaRegistryClient({"url": urls, "retries.wait.ms": 10}) as registry:
        response = action(registry, Schema.from_dict(request["schema"]), request)
    print(json.dumps(response, default=json_format.MessageToDict), flush=True)
