"""SERVERS produce TOPIC CODECS COUNT: numbers, each printed once it is acknowledged; SERVERS consume TOPIC GROUP."""

import asyncio
import os
import signal
import ssl
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition

LOGIN = {}
if "CA" in os.environ:
    LOGIN = {"security_protocol": "SASL_SSL", "ssl_context": ssl.create_default_context(cafile=os.environ["CA"])}
    LOGIN |= {"sasl_mechanism": "SCRAM-SHA-256"}
    LOGIN |= {"sasl_plain_username": os.environ["LOGIN"], "sasl_plain_password": os.environ["PASSWORD"]}


async def produce(servers, topic, codecs, count):
    numbers = iter(range(10**9))
    for codec in codecs.split(","):
        codec = None if codec == "none" else codec
        producer = AIOKafkaProducer(bootstrap_servers=servers, compression_type=codec, enable_idempotence=True, **LOGIN)
        await producer.start()
        under_way = []
        for _ in range(int(count)):
            number = str(next(numbers))
            outcome = await producer.send(topic, key=number.encode(), value=number.encode())
            outcome.add_done_callback(lambda done, number=number: done.exception() or print(number))
            under_way.append(outcome)
            if int(number) % 50 == 0:
                await asyncio.sleep(0.02)
        await asyncio.gather(*under_way)
        await producer.stop()


async def consume(servers, topic, group):
    stopped = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopped.set)
    settings = {"bootstrap_servers": servers, "group_id": group, "auto_offset_reset": "earliest"}
    settings |= {"session_timeout_ms": 6000, "heartbeat_interval_ms": 500, "metadata_max_age_ms": 1000}
    settings["isolation_level"] = os.environ.get("ISOLATION", "read_uncommitted")
    consumer = AIOKafkaConsumer(topic, **settings, **LOGIN)
    await consumer.start()
    while not stopped.is_set():
        for records in (await consumer.getmany(timeout_ms=200)).values():
            for record in records:
                print(record.value.decode())
    await consumer.stop()


async def transact(servers, name):
    """`transactions/run` describes the commands."""
    async with AIOKafkaProducer(bootstrap_servers=servers, transactional_id=name, **LOGIN) as producer:
        while command := (await asyncio.to_thread(sys.stdin.readline)).strip():
            if command == "commit":
                await producer.commit_transaction()
            elif command == "abort":
                await producer.abort_transaction()
            else:
                await producer.begin_transaction()
                for partition in range(3):
                    await producer.send_and_wait(name, command.encode(), partition=partition)
                await producer.send_offsets_to_transaction({TopicPartition("input", 0): int(command)}, name)
            print(command)


asyncio.run({"produce": produce, "consume": consume, "transact": transact}[sys.argv[2]](sys.argv[1], *sys.argv[3:]))
