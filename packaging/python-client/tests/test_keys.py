"""Reads and conditions by key."""

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from balsa_client import ClientError, Fence, Fenced, Unavailable, VersionConflict
from confluent_kafka import Producer
from support import FAILOVER_SECONDS, PATIENCE, deliver, interceptor, values, wait_for, within


@pytest.fixture(autouse=True)
def accounts(balsa_cluster):
    balsa_cluster.run("topic", "create", "accounts", "--index", "--partitions=2")


def test_a_key_is_claimed_changed_deleted_and_claimed_again(client):
    assert client.get("accounts", "ada") is None
    claimed = client.put("accounts", "ada", "1", if_absent=True)
    assert client.get("accounts", "ada").version == claimed.version
    changed = client.put("accounts", "ada", "2", if_version=claimed.version)
    for condition in {"if_absent": True}, {"if_version": claimed.version}:
        with pytest.raises(VersionConflict) as refusal:
            client.put("accounts", "ada", "refused", **condition)
        assert refusal.value.version == changed.version
    with pytest.raises(VersionConflict):
        client.delete("accounts", "ada", if_version=claimed.version)
    client.delete("accounts", "ada", if_version=changed.version)
    assert client.get("accounts", "ada") is None
    with pytest.raises(VersionConflict) as refusal:
        client.put("accounts", "ada", "refused", if_version=changed.version)
    assert refusal.value.version is None
    client.put("accounts", "ada", "3", if_absent=True)
    client.put("accounts", "bob", "another key")
    assert values(client.history("accounts", "ada")) == [b"1", b"2", None, b"3"]


def test_keys_and_values_are_any_bytes(client):
    for key, value in (b"a/b c+d%2F?#&", b""), (b"\xff\x00", b"\xfe\r\n"), (b"..", b"dots"), ("é".encode(), b"{"):
        client.put("accounts", key, value)
        found = client.get("accounts", key)
        assert found.key == key
        assert found.value == value
        assert values(client.history("accounts", key)) == [value]


def test_a_missing_topic_or_index_is_not_an_absent_key(balsa_cluster, client):
    balsa_cluster.create_topic("plain")
    with pytest.raises(ClientError, match="--index"):
        client.get("plain", "ada")
    with pytest.raises(ClientError) as refusal:
        client.get("unknown", "ada")
    assert refusal.value.status == 404


def test_writes_by_key_obey_fences(client):
    client.raise_fence("accounts", Fence("nightly", 5))
    client.update("accounts", "ada", lambda _: "1", fence=Fence("nightly", 5))
    with pytest.raises(Fenced):
        client.update("accounts", "ada", lambda _: "2", fence=Fence("nightly", 4))
    with pytest.raises(Fenced):
        client.delete("accounts", "ada", fence=Fence("nightly", 4))
    assert client.get("accounts", "ada").value == b"1"


@pytest.mark.parametrize("fault", ["freeze", "isolate"])
def test_a_bad_node_does_not_make_a_read_stale(balsa_cluster, connect, fault):
    partition = connect().put("accounts", "ada", "old").partition
    leader = balsa_cluster.leader("accounts", partition)
    reader = connect(leader)
    assert reader.get("accounts", "ada").value == b"old"
    getattr(balsa_cluster, fault)(leader)
    connect(leader % 3 + 1).put("accounts", "ada", "new")
    with within(FAILOVER_SECONDS):
        assert reader.get("accounts", "ada").value == b"new"
    assert values(connect(leader).history("accounts", "ada")) == [b"old", b"new"]


def test_a_claim_succeeds_if_the_key_became_free_after_a_lost_refusal(balsa_cluster, connect, client):
    def free_the_key(request):
        assert deliver(balsa_cluster.nodes[1], request) == 412
        client.delete("accounts", "ada")

    client.put("accounts", "ada", "first")
    with interceptor(free_the_key) as address:
        connect(address).put("accounts", "ada", "second", if_absent=True)
    assert values(client.history("accounts", "ada")) == [b"first", None, b"second"]


def test_a_condition_waits_for_the_transaction_that_has_written_its_key(balsa_cluster, connect, client):
    producer = Producer({**balsa_cluster.kafka_config, "transactional.id": "t", "partitioner": "murmur2_random"})
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    producer.produce("accounts", "aborted", key="ada")
    assert producer.flush(PATIENCE) == 0
    with pytest.raises(Unavailable):
        connect(timeout=1).put("accounts", "ada", "claimed", if_absent=True)
    producer.abort_transaction(PATIENCE)
    client.put("accounts", "bob", "unaffected", if_absent=True)
    client.update("accounts", "ada", lambda value: "later")
    assert b"aborted" not in values(client.history("accounts", "ada"))


@pytest.mark.balsa(spread_leaders=True)
def test_sixteen_clients_increment_four_counters_under_faults(balsa_cluster, connect, client):
    counters = ["a", "b", "c", "d"]
    acknowledged = []
    stop = threading.Event()

    def increment(number):
        own = connect(number % 3 + 1, timeout=60)
        turn = number
        while not stop.is_set():
            counter = counters[turn % 4]
            own.update("accounts", counter, lambda value: str(int(value or 0) + 1))
            acknowledged.append(counter)
            turn += 1

    def await_progress():
        before = len(acknowledged)
        wait_for(lambda: len(acknowledged) >= before + 40 or any(done.done() for done in running))

    with ThreadPoolExecutor(16) as threads:
        running = [threads.submit(increment, number) for number in range(16)]
        try:
            for turn, fault in enumerate(["kill", "kill", "freeze", "isolate", "kill"]):
                balsa_cluster.lose_responses(10)
                await_progress()
                getattr(balsa_cluster, f"{fault}_leader")("accounts", turn % 2)
                await_progress()
                balsa_cluster.restore()
        finally:
            stop.set()
    for done in running:
        done.result()
    for counter, increments in Counter(acknowledged).items():
        assert int(client.get("accounts", counter).value) == increments
        assert [int(value) for value in values(client.history("accounts", counter))] == list(range(1, increments + 1))
    assert set(acknowledged) == set(counters)
