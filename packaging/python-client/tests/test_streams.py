"""A stream returns each record once, whichever nodes fail."""

import json
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest
from balsa_client import ClientError, Unavailable
from support import FAILOVER_SECONDS, PATIENCE, values, within


@pytest.fixture(autouse=True)
def orders(balsa_cluster):
    balsa_cluster.create_topic("orders")


@pytest.mark.parametrize("fault", ["kill", "freeze", "isolate"])
def test_a_stream_leaves_a_bad_node_within_seconds(balsa_cluster, connect, fault):
    balsa_cluster.run("append", "orders", "before the stream")
    with connect(2).follow("orders", start="latest") as stream:
        balsa_cluster.run("append", "orders", "first")
        assert stream.poll(PATIENCE).value == b"first"
        getattr(balsa_cluster, fault)(2)
        balsa_cluster.run("append", "orders", "second")
        with within(FAILOVER_SECONDS):
            assert stream.poll(PATIENCE).value == b"second"
        assert stream.poll(0.2) is None


def test_latest_means_the_time_of_the_call_also_if_the_node_fails_before_a_record(balsa_cluster, connect):
    with connect(2).follow("orders", start="latest") as stream:
        balsa_cluster.kill(2)
        balsa_cluster.run("append", "orders", "tea")
        assert stream.poll(PATIENCE).value == b"tea"


@pytest.mark.parametrize("partitions", [3, 65])
def test_a_stream_that_breaks_midway_neither_loses_nor_repeats(balsa_cluster, connect, partitions):
    # Too much for the sockets' buffers, so that the kill cuts the response.
    keys = [str(number) for number in range(12_000)]
    balsa_cluster.create_topic("wide", partitions)
    lines = "\n".join(json.dumps({"key": key, "value": "x" * 1000}) for key in keys)
    balsa_cluster.run("append", "wide", "--json", input=lines)
    client = connect(2)
    with client.read("wide") as stream:
        records = list(islice(stream, 10))
        balsa_cluster.kill(2)
        records += stream
    assert client._nodes.current.address != balsa_cluster.nodes[2], "the stream was not cut"
    assert sorted(record.key.decode() for record in records) == sorted(keys)


def test_events_without_an_id_are_not_repeated_after_a_reconnect(balsa_cluster, client):
    balsa_cluster.create_topic("wide", 65)
    balsa_cluster.run("append", "wide", "--partition=0", input="a\nb\nc\n")
    with client.read("wide") as stream:
        first = next(stream)
        stream._disconnect()  # A real fault seldom cuts a response between two ids.
        assert values([first, *stream]) == [b"a", b"b", b"c"]


def test_a_cursor_continues_after_the_last_returned_record(balsa_cluster, connect):
    balsa_cluster.run("append", "orders", input="a\nb\nc\n")
    with connect(1).follow("orders") as stream:
        assert next(stream).value == b"a"
    assert values(connect(2).read("orders", start=stream.cursor)) == [b"b", b"c"]


def test_a_cursor_of_a_recreated_topic_is_refused(balsa_cluster, client):
    with client.follow("orders") as stream:
        balsa_cluster.run("topic", "delete", "orders")
        with pytest.raises(ClientError) as refusal:
            stream.poll(PATIENCE)
    assert refusal.value.status in (404, 410)
    balsa_cluster.create_topic("orders")
    with pytest.raises(ClientError) as refusal:
        client.follow("orders", start=stream.cursor)
    assert refusal.value.status == 410


def test_a_stream_reports_a_lost_majority_and_continues_after_it(balsa_cluster, connect):
    balsa_cluster.run("append", "orders", "first")
    with connect(timeout=3).follow("orders") as stream:
        assert next(stream).value == b"first"
        balsa_cluster.kill(2)
        balsa_cluster.kill(3)
        with pytest.raises(Unavailable):
            stream.poll(PATIENCE)
        balsa_cluster.restore()
        balsa_cluster.run("append", "orders", "second")
        assert stream.poll(PATIENCE).value == b"second"


def test_a_quiet_topic_is_not_an_outage(balsa_cluster, connect):
    with connect(timeout=1).follow("orders") as stream:
        assert stream.poll(4) is None
        balsa_cluster.run("append", "orders", "tea")
        assert stream.poll(PATIENCE).value == b"tea"


def test_another_thread_can_close_a_stream(balsa_cluster, client):
    with ThreadPoolExecutor() as threads, client.follow("orders") as stream:
        reading = threads.submit(list, stream)
        balsa_cluster.run("topic", "list")
        assert not reading.done()
        stream.close()
        assert reading.result(FAILOVER_SECONDS) == []
