"""The topics that are moved, and the programs that write them. Their offsets begin above 0 and have gaps."""

import argparse
import itertools
import json
import os
import signal
import subprocess
import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

PATIENCE_S = 60
# Groups that have only a position in payments/0. Each transaction there takes 10 offsets and one for its marker, and
# each third is aborted. `expire` moves the start from 22 to 55.
PARKED = {"expired": 30, "on-a-marker": 87, "amid-aborted": 102, "amid-committed": 115, "at-end": 330, "beyond": 999}
ODD_RECORDS = [
    {"key": None, "value": b"\xff\x00"},
    {"key": b"deleted", "value": None},
    {"key": b"", "value": b""},
    {"value": b"headers", "headers": [("twice", b"\xfe"), ("twice", None), ("empty", b"")]},
    {"value": b"late", "timestamp": int(time.time() - 86_400) * 1000},
]


def await_all(futures):
    for future in futures.values():
        future.result()


def create(servers, *topics):
    admin = AdminClient({"bootstrap.servers": servers})
    await_all(admin.create_topics(list(topics), request_timeout=PATIENCE_S))


def trim(servers, *starts):
    admin = AdminClient({"bootstrap.servers": servers})
    await_all(admin.delete_records(list(starts), request_timeout=PATIENCE_S))


def commit(servers, group, *positions):
    consumer = Consumer({"bootstrap.servers": servers, "group.id": group})
    consumer.commit(offsets=list(positions), asynchronous=False)
    consumer.close()


def open_producer(servers, transactional_id=None):
    def delivered(error, _message):
        assert error is None, error

    settings = {"bootstrap.servers": servers, "enable.idempotence": True, "on_delivery": delivered}
    producer = Producer(settings | ({"transactional.id": transactional_id} if transactional_id else {}))
    if transactional_id:
        producer.init_transactions(PATIENCE_S)
    return producer


def send(producer, topic, records):
    for record in records:
        producer.produce(topic, **record)
    assert producer.flush(PATIENCE_S) == 0


def transact(producer, topic, records, is_aborted=False):
    producer.begin_transaction()
    send(producer, topic, records)
    (producer.abort_transaction if is_aborted else producer.commit_transaction)(PATIENCE_S)


def found(servers):
    """Makes the topics, with a past. payments/1 stays empty."""
    large = {"max.message.bytes": "50000000", "message.timestamp.type": "LogAppendTime"}
    create(
        servers,
        NewTopic("orders", 3, config={"retention.ms": "864000000", "segment.bytes": "10000000"}),
        NewTopic("customers", 1, config={"cleanup.policy": "compact"}),
        NewTopic("payments", 2),
        NewTopic("payments.large", 2, config=large),
    )
    plain = open_producer(servers)
    send(plain, "payments.large", [{"value": os.urandom(900_000)} for _ in range(3)])
    send(plain, "orders", [{"value": "trimmed", "partition": number % 3} for number in range(3000)])
    updates = [{"key": str(number * number % 101), "value": str(number) if number % 7 else None} for number in range(300)]
    send(plain, "customers", updates)
    commit(servers, "mailing", TopicPartition("customers", 0, 100))
    producer = open_producer(servers, "past")
    for turn in range(30):
        records = ODD_RECORDS + [{"value": f"{turn}-{number}"} for number in range(5)]
        marked = [record | {"partition": 0} for record in records]
        transact(producer, "payments", marked, is_aborted=turn % 3 == 0)
    trim(servers, TopicPartition("payments", 0, 22), *(TopicPartition("orders", number, 1000) for number in range(3)))
    for group, offset in PARKED.items():
        commit(servers, group, TopicPartition("payments", 0, offset), TopicPartition("payments", 1, 0))


def expire(servers):
    """Takes old payments from the original, as retention does."""
    trim(servers, TopicPartition("payments", 0, 55))


def produce(servers, first, transactions):
    """Writes numbers to `orders` until SIGTERM, and prints each once it counts."""
    running = [True]
    signal.signal(signal.SIGTERM, lambda *_: running.clear())
    producer = open_producer(servers, "shop" if transactions else None)
    for start in itertools.count(int(first), 30):
        numbers = [str(number) for number in range(start, start + 30)]
        records = [{"key": number, "value": number} for number in numbers]
        if transactions:
            transact(producer, "orders", [record | {"value": "aborted"} for record in records[:5]], is_aborted=True)
            transact(producer, "orders", records)
        else:
            send(producer, "orders", records)
        print("\n".join(numbers))
        if not running:
            return
        time.sleep(0.05)


def unread(servers):
    """Prints what each parked group has left to read, without offsets."""
    for group in PARKED:
        settings = {"bootstrap.servers": servers, "group.id": group, "enable.auto.commit": False}
        settings |= {"enable.partition.eof": True, "auto.offset.reset": "latest" if group == "beyond" else "earliest"}
        consumer = Consumer(settings)
        (position,) = consumer.committed([TopicPartition("payments", 0)], PATIENCE_S)
        assert position.offset >= 0, f"{group} has no position"
        consumer.assign([TopicPartition("payments", 0)])
        while (message := consumer.poll(PATIENCE_S)).error() is None:
            print(group, message.timestamp()[1], message.key(), message.value(), message.headers())
        assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
        consumer.close()


def retention(servers, topic):
    """Prints a topic's retention.ms."""
    admin = AdminClient({"bootstrap.servers": servers})
    (answer,) = admin.describe_configs([ConfigResource("topic", topic)]).values()
    print(answer.result()["retention.ms"].value)


def write(servers, topic, letters, group, leave_open):
    """Makes a topic with a record for each letter. A group is at its start."""
    create(servers, NewTopic(topic, 1, config={"retention.ms": "-1"}))
    send(open_producer(servers), topic, [{"value": letter, "timestamp": 1000} for letter in letters])
    if group:
        commit(servers, group, TopicPartition(topic, 0, 0))
    if leave_open:
        producer = open_producer(servers, topic)
        producer.begin_transaction()
        send(producer, topic, [{"value": "undecided"}])


def fill(servers, topic, partitions, count):
    """Makes a topic with so many records of 100 random bytes."""
    create(servers, NewTopic(topic, int(partitions)))
    producer = open_producer(servers)
    for _ in range(int(count) // 50_000):
        send(producer, topic, ({"value": os.urandom(100), "partition": at * int(partitions) // 50_000} for at in range(50_000)))


def await_copy(servers, topic, count):
    """Prints how long a topic takes from its first record to so many."""
    began = time.monotonic()
    while True:
        listed = subprocess.check_output(["balsa", "--servers", servers, "topic", "list", "-o", "json"]).splitlines()
        records = next((one["records"] for one in map(json.loads, listed) if topic in one.values()), 0)
        if records == 0:
            began = time.monotonic()
        elif records and records >= int(count):
            return print(f"{time.monotonic() - began:.1f} s")
        time.sleep(0.2)


def delay(servers, target, topic):
    """Writes 10,000 records a second, and prints how long they take to reach a consumer of the copy."""
    consumer = Consumer({"bootstrap.servers": target, "group.id": "delay"})
    partitions = [TopicPartition(topic, number) for number in consumer.list_topics(topic).topics[topic].partitions]
    consumer.assign([TopicPartition(topic, one.partition, consumer.get_watermark_offsets(one)[1]) for one in partitions])
    producer, delays, sent, began = open_producer(servers), [], 0, time.monotonic()
    producer.list_topics(topic)
    while len(delays) < 200_000:
        while sent < (time.monotonic() - began) * 10_000:
            producer.produce(topic, os.urandom(100), str(sent))
            sent += 1
        producer.poll(0)
        delays += [time.time() * 1000 - record.timestamp()[1] for record in consumer.consume(1000, 0.005)]
    delays.sort()
    print("delay in ms: median {:.0f}, p99 {:.0f}, most {:.0f}".format(*(delays[at] for at in (100_000, 198_000, -1))))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(required=True)

    def add(command, *names):
        one = commands.add_parser(command.__name__, help=command.__doc__)
        one.set_defaults(command=command)
        for name in ("servers", *names):
            one.add_argument(name)
        return one

    for command in (found, expire, unread):
        add(command)
    add(retention, "topic")
    add(fill, "topic", "partitions", "count")
    add(await_copy, "topic", "count")
    add(delay, "target", "topic")
    add(produce, "first").add_argument("--transactions", action="store_true")
    writing = add(write, "topic", "letters")
    writing.add_argument("--group")
    writing.add_argument("--leave-open", action="store_true")
    given = vars(parser.parse_args())
    given.pop("command")(**given)


main()
