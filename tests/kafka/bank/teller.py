"""SERVERS TELLER TIMEOUT_MS PAUSE_S: carries out the transfers in one partition of `orders`, each exactly once.

A transaction writes a transfer's entries to `ledger`, and commits the order's offset. Some attempts are aborted on purpose.
Prints `committed ATTEMPT`, or `failed` before it starts again with a new producer.
"""

import contextlib
import json
import random
import sys
import time
import uuid

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

SERVERS, TELLER, TIMEOUT_MS, PAUSE_S = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), float(sys.argv[4])
SETTINGS = {"bootstrap.servers": SERVERS, "reconnect.backoff.max.ms": 500}
ABORTED_SHARE = 0.25


def attempt(producer, consumer, order, aborts):
    common = {"attempt": uuid.uuid4().hex, "teller": TELLER, "order": order.offset(), "aborts": aborts}
    producer.begin_transaction()
    for number, (account, amount) in enumerate(json.loads(order.value())):
        producer.produce("ledger", json.dumps(common | {"account": account, "amount": amount}), partition=account)
        if number == 0:
            # Faults should find a transfer half written.
            producer.flush()
            time.sleep(PAUSE_S)
    producer.flush()
    producer.send_offsets_to_transaction([TopicPartition("orders", TELLER, order.offset() + 1)], consumer.consumer_group_metadata())
    if aborts:
        producer.abort_transaction()
    else:
        producer.commit_transaction()
        print("committed", common["attempt"], flush=True)


def serve():
    producer = Producer(SETTINGS | {"transactional.id": f"teller-{TELLER}", "transaction.timeout.ms": TIMEOUT_MS})
    producer.init_transactions()
    group = {"group.id": "tellers", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    with contextlib.closing(Consumer(SETTINGS | group)) as consumer:
        consumer.assign([TopicPartition("orders", TELLER)])
        while True:
            order = consumer.poll()
            if order.error():
                raise KafkaException(order.error())
            while random.random() < ABORTED_SHARE:
                attempt(producer, consumer, order, aborts=True)
            attempt(producer, consumer, order, aborts=False)


while True:
    try:
        serve()
    # The Python wrapper turns a fatal error during a flush into SystemError.
    except (KafkaException, SystemError) as error:
        print("failed", error.__cause__ or error, flush=True)
