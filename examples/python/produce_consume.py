"""Produces two records, and consumes them in a consumer group, at least once."""

import os
from contextlib import closing

from confluent_kafka import Consumer, KafkaException, Producer

SERVERS = os.getenv("BOOTSTRAP_SERVERS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420")
ITEMS = ["tea", "mugs"]


def check_delivery(error, _record):
    if error:
        raise KafkaException(error)


producer = Producer({"bootstrap.servers": SERVERS, "enable.idempotence": True})
for item in ITEMS:
    producer.produce("carts", key="alice", value=item, on_delivery=check_delivery)
producer.flush()  # Without the callback, a failed delivery would go unnoticed.

config = {
    "bootstrap.servers": SERVERS,
    "group.id": "checkout",
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
}
with closing(Consumer(config)) as consumer:
    consumer.subscribe(["carts"])
    consumed = 0
    while consumed < len(ITEMS):  # A service would loop until it is stopped.
        record = consumer.poll(1)
        if record is None:
            continue
        if record.error():
            raise KafkaException(record.error())
        print(f"consumed {record.value().decode()} at offset {record.offset()}")
        consumer.commit(record, asynchronous=False)  # After the work, so that a crash loses nothing.
        consumed += 1
