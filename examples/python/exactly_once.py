"""Writes exactly one invoice for each order: a transaction commits the invoice and the order's offset together."""

import os
from contextlib import closing

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

SERVERS = os.getenv("BOOTSTRAP_SERVERS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420")
ITEMS = ["tea", "mugs"]

# Each instance needs its own transactional id, and keeps it across restarts.
producer = Producer({"bootstrap.servers": SERVERS, "transactional.id": "billing-1"})
producer.init_transactions()  # Aborts any transaction that an earlier run left open.

producer.begin_transaction()
for item in ITEMS:
    producer.produce("orders", key="alice", value=item)
producer.commit_transaction()  # Fails if any delivery failed.

config = {
    "bootstrap.servers": SERVERS,
    "group.id": "billing",
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
    "isolation.level": "read_committed",
}
with closing(Consumer(config)) as consumer:
    consumer.subscribe(["orders"])
    invoiced, fail_once = 0, True
    while invoiced < len(ITEMS):  # A service would loop until it is stopped.
        order = consumer.poll(1)
        if order is None:
            continue
        if order.error():
            raise KafkaException(order.error())
        producer.begin_transaction()
        try:
            producer.produce("invoices", key=order.key(), value=f"order {order.offset()}: {order.value().decode()}")
            if fail_once:  # Only for the demonstration: fail after the invoice is in the log.
                fail_once = False
                producer.flush()
                raise KafkaException(KafkaError(KafkaError._FAIL, "simulated failure", txn_requires_abort=True))
            next_offset = TopicPartition(order.topic(), order.partition(), order.offset() + 1)
            producer.send_offsets_to_transaction([next_offset], consumer.consumer_group_metadata())
            producer.commit_transaction()
            invoiced += 1
        except KafkaException as exception:
            error = exception.args[0]
            if not error.txn_requires_abort():
                raise  # Exiting is always safe: the next run resumes at the committed offsets.
            producer.abort_transaction()
            consumer.seek(TopicPartition(order.topic(), order.partition(), order.offset()))
            print(f"aborted: {error.str()}")
print(f"committed {invoiced} invoices")
