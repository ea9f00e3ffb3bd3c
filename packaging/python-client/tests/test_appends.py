"""Appends happen once, and their errors say whether they may have happened."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from balsa_client import Client, ClientError, Fence, Fenced, OffsetConflict, Unavailable
from support import FAILOVER_SECONDS, deliver, interceptor, values, within


@pytest.fixture(autouse=True)
def orders(balsa_cluster):
    balsa_cluster.create_topic("orders")


def test_a_batch_keeps_its_bytes_key_and_headers(client):
    client.append("orders", "first")
    receipt = client.append("orders", b"\xff\x00", "", "thé\n\n", key=b"\xfe/", headers={"a": "b", "c": b"\xff"})
    assert receipt.offset == 1
    first, *batch = client.read("orders")
    assert first.key is None
    assert values(batch) == [b"\xff\x00", b"", "thé\n\n".encode()]
    assert {record.key for record in batch} == {b"\xfe/"}
    assert {record.headers for record in batch} == {(("a", b"b"), ("c", b"\xff"))}


def test_lost_responses_neither_repeat_an_append_nor_fail_its_condition(balsa_cluster, client):
    balsa_cluster.lose_responses(3)
    assert client.append("orders", "tea", expected_offset=0).offset == 0
    with pytest.raises(OffsetConflict) as refusal:
        client.append("orders", "mugs", expected_offset=0)
    assert refusal.value.end_offset == 1
    assert not refusal.value.may_have_happened
    assert values(client.read("orders")) == [b"tea"]


def test_a_retry_finds_its_partition_after_more_were_added(balsa_cluster, connect):
    def add_partitions(request):
        assert deliver(balsa_cluster.nodes[1], request) == 200
        balsa_cluster.run("topic", "alter", "orders", "--partitions=7")

    with interceptor(add_partitions) as address:
        client = connect(address)
        # So that the append is the first request.
        client._writer._routing["orders"] = {"partitions": 1, "partitioner": "murmur2"}
        client.append("orders", "old", key="mugs")
    assert values(client.read("orders")) == [b"old"]
    assert client.append("orders", "new", key="mugs").partition != 0


def test_a_client_follows_a_new_partitioner(balsa_cluster, connect):
    balsa_cluster.create_topic("accounts", 4)
    client = connect()
    client.append("accounts", "a record without a key")
    balsa_cluster.run("topic", "alter", "accounts", "--index=crc32", "--retention=none")
    client.append("accounts", "1", key="ann")
    assert client.get("accounts", "ann").value == b"1"


@pytest.mark.parametrize("fault", ["kill", "freeze", "isolate"])
def test_a_client_leaves_a_bad_leader_within_seconds(balsa_cluster, connect, fault):
    leader = balsa_cluster.leader("orders")
    client = connect(leader)
    client.append("orders", "before")
    getattr(balsa_cluster, fault)(leader, wait=False)
    with within(FAILOVER_SECONDS):
        client.append("orders", "during")
    with within(1.5):
        client.append("orders", "it stays away")
    balsa_cluster.restore()
    assert values(client.read("orders")) == [b"before", b"during", b"it stays away"]


def test_a_cluster_that_is_slower_than_one_attempt_still_appends(balsa_cluster, connect):
    client = connect(timeout=60)
    client.append("orders", "quick")
    for node in balsa_cluster.nodes:
        balsa_cluster.slow_disk(node, 2.2, wait=False)
    client.append("orders", "slow")
    balsa_cluster.restore()
    assert values(client.read("orders")) == [b"quick", b"slow"]


def test_an_append_that_reached_no_node_did_not_happen(balsa_cluster, connect):
    client = connect(timeout=2)
    client.append("orders", "leaves an idle connection")
    for node in balsa_cluster.nodes:
        balsa_cluster.kill(node, wait=False)
    with pytest.raises(Unavailable) as failure:
        client.append("orders", "tea")
    assert not failure.value.may_have_happened


def test_an_unknown_outcome_outlasts_later_attempts_that_reach_no_node(balsa_cluster, client):
    with interceptor(lambda request: deliver(balsa_cluster.nodes[1], request)) as address:
        with Client(address, timeout=2) as cut_off, pytest.raises(Unavailable, match="refused") as failure:
            cut_off.append("orders", "tea", partition=0)
    assert failure.value.may_have_happened
    assert values(client.read("orders")) == [b"tea"]


def test_an_unknown_outcome_outlasts_a_refusal_that_says_nothing_about_it(balsa_cluster, connect):
    def delete_topic(request):
        deliver(balsa_cluster.nodes[1], request)
        balsa_cluster.run("topic", "delete", "orders")

    with interceptor(delete_topic) as address, pytest.raises(ClientError) as failure:
        connect(address).append("orders", "tea", partition=0)
    assert failure.value.status == 404
    assert failure.value.may_have_happened


def test_a_failed_condition_also_refuses_a_delayed_attempt(balsa_cluster, connect):
    delayed = []
    with interceptor(delayed.append) as address, pytest.raises(OffsetConflict) as refusal:
        connect(address).append("orders", "late", partition=0, expected_offset=1)
    assert not refusal.value.may_have_happened
    connect().append("orders", "tea")
    assert deliver(balsa_cluster.nodes[1], delayed[0]) == 412
    assert values(connect().read("orders")) == [b"tea"]


def test_refusals_are_not_retried(client):
    with within(FAILOVER_SECONDS):
        for topic, value, status in (
            ("unknown", "tea", 404),
            ("orders", "x" * (2 << 20), 413),
            ("orders", "x" * (5 << 20), 413),
        ):
            with pytest.raises(ClientError) as refusal:
                client.append(topic, value)
            assert refusal.value.status == status
            assert not refusal.value.may_have_happened
    assert client.append("orders", "tea").offset == 0


def test_a_raised_fence_refuses_lower_tokens(client):
    client.append("orders", "first", fence=Fence("jobs/nightly", 4))
    client.raise_fence("orders", Fence("jobs/nightly", 5))
    assert client.fences("orders") == [Fence("jobs/nightly", 5)]
    with pytest.raises(Fenced) as refusal:
        client.append("orders", "late", fence=Fence("jobs/nightly", 4))
    assert refusal.value.highest_token == 5
    with pytest.raises(Fenced):
        client.raise_fence("orders", Fence("jobs/nightly", 4))
    assert values(client.read("orders")) == [b"first"]


def test_a_required_fence_refuses_an_append_without_it(balsa_cluster, client):
    balsa_cluster.run("topic", "create", "guarded", "--require-fence=nightly")
    with pytest.raises(Fenced) as refusal:
        client.append("guarded", "tea")
    assert refusal.value.highest_token is None
    assert client.append("guarded", "tea", fence=Fence("nightly", 1)).offset == 0


def test_threads_that_share_a_client_append_equal_values_separately(balsa_cluster, client):
    balsa_cluster.lose_responses(10)
    with ThreadPoolExecutor(8) as threads:
        offsets = list(threads.map(lambda _: client.append("orders", "tea").offset, range(200)))
    assert sorted(offsets) == list(range(200))
    assert len(list(client.read("orders"))) == 200


def test_a_forked_process_has_its_own_session(balsa_cluster, client):
    program = """if True:
        import os, sys, balsa_client
        client = balsa_client.Client(sys.argv[1])
        client.append("orders", "tea")
        if os.fork():
            os.wait()
        client.append("orders", "tea")
    """
    subprocess.run([sys.executable, "-c", program, balsa_cluster.bootstrap_servers], check=True)
    assert values(client.read("orders")) == [b"tea"] * 3
