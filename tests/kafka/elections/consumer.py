"""SERVERS TOPIC batch|poll: a librdkafka consumer that prints `PARTITION OFFSET VALUE` for the partitions 0 to 2."""

import sys

from confluent_kafka import Consumer, TopicPartition

servers, topic, mode = sys.argv[1:]
settings = {
    "bootstrap.servers": servers,
    "group.id": "unused",
    "enable.auto.commit": False,
    "auto.offset.reset": "earliest",
    "reconnect.backoff.max.ms": 500,
    # It learns of an election from another node while its fetch is still on the way.
    "enable.sparse.connections": False,
    "topic.metadata.refresh.interval.ms": 50,
    "metadata.max.age.ms": 900_000,
}
consumer = Consumer(settings)
consumer.assign([TopicPartition(topic, partition, 0) for partition in range(3)])
while True:
    for message in consumer.consume(500, 1) if mode == "batch" else [consumer.poll(1)]:
        if message is not None:
            assert message.error() is None, message.error()
            print(message.partition(), message.offset(), message.value().decode(), flush=True)
