"""The loads: librdkafka's producer and consumer, and puts through etcd's JSON gateway."""

import contextlib
import functools
import http.client
import json
import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from typing import Any, TypeVar

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from link import NODES
from servers import Cluster

T = TypeVar("T")
WARM_UP_S = 3


def until(attempt: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, KeyError, KafkaException):
            if result := attempt():
                return result
        time.sleep(0.3)
    raise TimeoutError("the cluster is not ready after two minutes")


def latencies_ms(request: Callable[[], object], is_over: Callable[[], bool]) -> list[float]:
    """Repeats a request with pauses of 5 ms. The result is sorted."""
    times = []
    while not is_over():
        began = time.monotonic()
        request()
        times.append(1000 * (time.monotonic() - began))
        time.sleep(0.005)
    return sorted(times)


def after(seconds: float) -> Callable[[], bool]:
    end = time.monotonic() + seconds
    return lambda: time.monotonic() > end


def settings(cluster: Cluster, more: dict[str, Any] | None = None) -> dict[str, Any]:
    return {"bootstrap.servers": cluster.client(1), "log_level": 0, "socket.nagle.disable": True, **(more or {})}


def create(cluster: Cluster, topic: str, partitions: int, replicas: int = 3) -> None:
    """Returns once the topic's leaders are on as many nodes as possible."""
    admin = AdminClient(settings(cluster))
    until(lambda: len(admin.list_topics(timeout=2).brokers) == len(NODES))
    admin.create_topics([NewTopic(topic, partitions, replicas)])[topic].result()

    def leaders() -> set[int]:
        return {it.leader for it in admin.list_topics(timeout=2).topics[topic].partitions.values()} - {-1}

    until(lambda: len(leaders()) == min(partitions, len(NODES)))


def putter(cluster: Cluster) -> Callable[[], object]:
    """Returns a function that puts a key through the leader."""

    def call(connection: http.client.HTTPConnection, path: str, body: str) -> Any:
        connection.request("POST", "/v3/" + path, body)
        response = json.load(connection.getresponse())
        return response | response["header"]

    def through_leader() -> Callable[[], object] | None:
        for node in NODES:
            connection = http.client.HTTPConnection(cluster.client(node), timeout=20)
            put = functools.partial(call, connection, "kv/put", '{"key": "YQ==", "value": "Yg=="}')
            put()
            if (status := call(connection, "maintenance/status", "{}"))["leader"] == status["member_id"]:
                return put
        return None

    return until(through_leader)


def produce(cluster: Cluster, topic: str, partitions: int, seconds: float, more: dict[str, Any] | None = None) -> float:
    """Sends records of 50 kB at full speed. Returns the acknowledged MB/s after the warm-up."""
    producer = Producer(settings(cluster, {"linger.ms": 50, "queue.buffering.max.kbytes": 32_000, **(more or {})}))
    value, began, sent = os.urandom(50_000), time.monotonic() + WARM_UP_S, 0
    acknowledged: list[float] = []

    def on_delivery(error: Any, _message: object) -> None:
        if error:
            raise KafkaException(error)
        acknowledged.append(time.monotonic())

    while time.monotonic() < began + seconds:
        try:
            producer.produce(topic, value, partition=sent % partitions, on_delivery=on_delivery)
            sent += 1
        except BufferError:
            producer.poll(0.01)
    producer.flush()
    return sum(began < at < began + seconds for at in acknowledged) * len(value) / 1e6 / seconds


@contextlib.contextmanager
def producing(cluster: Cluster, topic: str, partitions: int, seconds: float) -> Iterator[Callable[[], float]]:
    """Runs `produce` in another process, which leaves this one's interpreter to the measurement."""
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        rate = pool.submit(produce, cluster, topic, partitions, seconds)
        time.sleep(WARM_UP_S)
        yield rate.result


def fill(cluster: Cluster, topic: str, megabytes: int) -> None:
    producer, value = Producer(settings(cluster, {"linger.ms": 50})), os.urandom(50_000)
    for _ in range(20 * megabytes):
        producer.produce(topic, value)
    if producer.flush(120):
        raise TimeoutError("the topic is not filled after two minutes")


def consume(cluster: Cluster, topic: str, megabytes: int) -> float:
    """Reads what `fill` wrote, asking for 8 MB at a time. Returns the MB/s after the first tenth."""
    consumer = Consumer(settings(cluster, {"group.id": "unused", "max.partition.fetch.bytes": 8_000_000}))
    consumer.assign([TopicPartition(topic, 0, 0)])
    arrivals: list[float] = []
    while len(arrivals) < 20 * megabytes:
        if not (message := consumer.poll(60)) or message.error():
            raise TimeoutError("no record after a minute")
        arrivals.append(time.monotonic())
    consumer.close()
    return 0.9 * megabytes / (arrivals[-1] - arrivals[2 * megabytes])


def append(producer: Producer, topic: str, partition: int) -> None:
    producer.produce(topic, bytes(100), partition=partition)
    producer.flush()


def transact(producer: Producer, topic: str, partition: int) -> None:
    producer.begin_transaction()
    producer.produce(topic, bytes(100), partition=partition)
    producer.commit_transaction()
