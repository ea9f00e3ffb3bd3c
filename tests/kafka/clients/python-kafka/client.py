"""SERVERS produce TOPIC CODECS COUNT: numbers, each printed once it is acknowledged; SERVERS consume TOPIC GROUP."""

import contextlib
import os
import signal
import sys
import time

from kafka import KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.errors import KafkaConnectionError

LOGIN = {}
if "CA" in os.environ:
    LOGIN = {"security_protocol": "SASL_SSL", "ssl_cafile": os.environ["CA"], "sasl_mechanism": "SCRAM-SHA-512"}
    LOGIN |= {"sasl_plain_username": os.environ["LOGIN"], "sasl_plain_password": os.environ["PASSWORD"]}


def produce(servers, topic, codecs, count):
    numbers = iter(range(10**9))
    for codec in codecs.split(","):
        codec = None if codec == "none" else codec
        producer = KafkaProducer(bootstrap_servers=servers, compression_type=codec, enable_idempotence=True, **LOGIN)
        under_way = []
        for _ in range(int(count)):
            number = str(next(numbers))
            outcome = producer.send(topic, key=number.encode(), value=number.encode())
            under_way.append(outcome.add_callback(lambda _, number=number: print(number)))
            if int(number) % 50 == 0:
                time.sleep(0.02)
        producer.flush(60)
        for outcome in under_way:
            outcome.get(60)
        producer.close()


def consume(servers, topic, group):
    running = [True]
    signal.signal(signal.SIGTERM, lambda *_: running.clear())
    settings = {"bootstrap_servers": servers, "group_id": group, "auto_offset_reset": "earliest"}
    settings |= {"session_timeout_ms": 6000, "heartbeat_interval_ms": 500, "metadata_max_age_ms": 1000}
    settings["isolation_level"] = os.environ.get("ISOLATION", "read_uncommitted")
    consumer = KafkaConsumer(topic, **settings, **LOGIN)
    # If the metadata arrives after the first join, kafka-python 3.0.13 joins again. It never completes that join if a poll
    # times out meanwhile, and sends no more heartbeats.
    while running:
        # This call does not retry if it picks a node that has just died.
        with contextlib.suppress(KafkaConnectionError):
            consumer.partitions_for_topic(topic)
            break
    while running:
        for records in consumer.poll(1000).values():
            for record in records:
                print(record.value.decode())
    consumer.close()


def transact(servers, name):
    """`transactions/run` describes the commands."""
    producer = KafkaProducer(bootstrap_servers=servers, transactional_id=name, **LOGIN)
    producer.init_transactions()
    for command in map(str.strip, sys.stdin):
        if command == "commit":
            producer.commit_transaction()
        elif command == "abort":
            producer.abort_transaction()
        else:
            producer.begin_transaction()
            for outcome in [producer.send(name, command.encode(), partition=partition) for partition in range(3)]:
                outcome.get(60)
            producer.send_offsets_to_transaction({TopicPartition("input", 0): OffsetAndMetadata(int(command))}, name)
        print(command)
    producer.close()


{"produce": produce, "consume": consume, "transact": transact}[sys.argv[2]](sys.argv[1], *sys.argv[3:])
