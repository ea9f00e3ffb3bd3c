"""SERVERS produce TOPIC CODECS COUNT: numbers, each printed once it is acknowledged; SERVERS consume TOPIC GROUP."""

import os
import signal
import sys
import time

from confluent_kafka import AcknowledgeType, Consumer, Producer, ShareConsumer, TopicPartition

LOGIN = {}
if "CA" in os.environ:
    LOGIN = {"security.protocol": "SASL_SSL", "ssl.ca.location": os.environ["CA"], "sasl.mechanism": "SCRAM-SHA-512"}
    LOGIN |= {"sasl.username": os.environ["LOGIN"], "sasl.password": os.environ["PASSWORD"]}
if "TOKEN_URL" in os.environ:
    oauth = {"method": "oidc", "token.endpoint.url": os.environ["TOKEN_URL"]}
    oauth |= {"client.id": LOGIN.pop("sasl.username"), "client.secret": LOGIN.pop("sasl.password")}
    LOGIN |= {f"sasl.oauthbearer.{name}": value for name, value in oauth.items()} | {"sasl.mechanism": "OAUTHBEARER"}


def produce(servers, topic, codecs, count):
    def told(error, message):
        assert error is None, error
        print(message.value().decode())

    numbers = iter(range(10**9))
    for codec in codecs.split(","):
        settings = {"bootstrap.servers": servers, "compression.type": codec, "enable.idempotence": True}
        producer = Producer(settings | LOGIN | {"linger.ms": 2, "client.id": os.environ.get("CLIENT_ID", "rdkafka")})
        for _ in range(int(count)):
            number = str(next(numbers))
            producer.produce(topic, key=number, value=number, on_delivery=told)
            if int(number) % 50 == 0:
                producer.poll(0)
                time.sleep(0.5 if "SLOW" in os.environ else 0.02)
        assert producer.flush(60) == 0


def consume(servers, topic, group):
    running = [True]
    signal.signal(signal.SIGTERM, lambda *_: running.clear())
    settings = {"bootstrap.servers": servers, "group.id": group, "auto.offset.reset": "earliest"}
    settings |= {"session.timeout.ms": 6000, "heartbeat.interval.ms": 500, "topic.metadata.refresh.interval.ms": 1000}
    settings |= {"partition.assignment.strategy": "cooperative-sticky"}
    consumer = Consumer(settings | LOGIN)
    consumer.subscribe([topic])
    while running:
        for message in consumer.consume(500, 0.2):
            if message.error() is None:
                print(message.value().decode())
    consumer.close()


def transact(servers, name):
    """`transactions/run` describes the commands."""
    consumer = Consumer({"bootstrap.servers": servers, "group.id": name} | LOGIN)
    producer = Producer({"bootstrap.servers": servers, "transactional.id": name} | LOGIN)
    producer.init_transactions()
    for command in map(str.strip, sys.stdin):
        if command == "commit":
            producer.commit_transaction()
        elif command == "abort":
            producer.abort_transaction()
        else:
            producer.begin_transaction()
            for partition in range(3):
                producer.produce(name, command, partition=partition)
            producer.flush()
            producer.send_offsets_to_transaction([TopicPartition("input", 0, int(command))], consumer.consumer_group_metadata())
        print(command)


def follow(servers, topic, rack):
    """`racks/run` describes the output."""
    settings = {"bootstrap.servers": servers, "group.id": "unused", "enable.auto.commit": False, "client.rack": rack}
    consumer = Consumer(settings | {"auto.offset.reset": "error", "reconnect.backoff.max.ms": 500})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(3)])
    while True:
        if (message := consumer.poll(0.2)) is not None:
            assert message.error() is None, message.error()
            print(message.partition(), message.offset(), message.value().decode())


def report(*words):
    sys.stdout.write(" ".join(map(str, [time.time_ns() // 1000, *words])) + "\n")


def member(servers, group, pattern, name, mode):
    """`groups/run` describes the modes and the output."""

    def reporting(event):
        return lambda _, partitions: [report(event, one.topic, one.partition) for one in partitions]

    running, offsets = [True], {}
    signal.signal(signal.SIGTERM, lambda *_: running.clear())
    settings = {"bootstrap.servers": servers, "group.id": group, "client.id": name, "group.protocol": "consumer"}
    settings |= {"auto.offset.reset": "earliest", "auto.commit.interval.ms": 500, "debug": "consumer"}
    if mode == "classic":
        settings |= {"group.protocol": "classic", "heartbeat.interval.ms": 500}
    elif mode == "static":
        settings["group.instance.id"] = "python-confluent"
    elif mode == "transactional":
        settings["enable.auto.commit"] = False
        producer = Producer({"bootstrap.servers": servers, "transactional.id": name})
        producer.init_transactions()
    consumer = Consumer(settings)
    consumer.subscribe([pattern], on_assign=reporting("assigned"), on_revoke=reporting("revoked"), on_lost=reporting("lost"))
    print("started")
    while running:
        message = consumer.poll(0 if offsets else 0.2)
        if message is not None:
            assert message.error() is None, message.error()
            report("record", message.topic(), message.partition(), message.offset(), message.value().decode())
            if mode == "transactional":
                offsets[message.topic(), message.partition()] = message.offset() + 1
        elif offsets:
            producer.begin_transaction()
            positions = [TopicPartition(*partition, offset) for partition, offset in offsets.items()]
            producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata())
            producer.commit_transaction()
            offsets.clear()
    consumer.close()


def worker(servers, group, topic, name):
    """`queues/run` describes the values and the output."""
    running, types = [True], {b"release": AcknowledgeType.RELEASE, b"reject": AcknowledgeType.REJECT}
    signal.signal(signal.SIGTERM, lambda *_: running.clear())
    settings = {"bootstrap.servers": servers, "group.id": group, "client.id": name, "error_cb": lambda error: print(error, file=sys.stderr)}
    consumer = ShareConsumer(settings | {"share.acknowledgement.mode": "explicit", "max.poll.records": 5})
    consumer.subscribe([topic])
    while running:
        if not (messages := list(consumer.poll(0.2))):
            continue
        for message in messages:
            assert message.error() is None, message.error()
            report("record", message.partition(), message.offset(), message.delivery_count(), message.key().decode())
        time.sleep(3600 if any(message.value().decode() == name for message in messages) else 0.02)
        report("done")
        for message in messages:
            consumer.acknowledge(message, types.get(message.value(), AcknowledgeType.ACCEPT))
        for one, error in consumer.commit_sync(10).items():
            if error is None:
                report("confirmed", one.partition)
            else:
                print(error, file=sys.stderr)
    consumer.close()


{"produce": produce, "consume": consume, "transact": transact, "follow": follow, "member": member, "worker": worker}[sys.argv[2]](sys.argv[1], *sys.argv[3:])
