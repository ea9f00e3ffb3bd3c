"""Tests of the installed wheel; test.sh runs them."""

import json
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from confluent_kafka import Consumer, Producer

from balsa_cluster import BalsaError, Cluster, find_program


def send(producer, value):
    errors = []
    producer.produce("orders", value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(120)
    assert errors == [None]


@pytest.mark.balsa(secure=True)
def test_a_producer_survives_each_fault_of_its_leader(balsa_cluster):
    balsa_cluster.create_topic("orders", config={"retention.ms": 3_600_000})
    producer = Producer({**balsa_cluster.kafka_config, "enable.idempotence": True, "socket.timeout.ms": 2000})
    faults = ["kill", "isolate", "freeze"]
    for fault in faults:
        send(producer, "before")
        former = getattr(balsa_cluster, f"{fault}_leader")("orders")
        assert balsa_cluster.leader("orders") != former
        send(producer, fault)
        balsa_cluster.restore(former)
    assert balsa_cluster.run("read", "orders").split() == [value for fault in faults for value in ("before", fault)]


def test_clients_that_know_only_an_isolated_node_find_the_others(balsa_cluster):
    balsa_cluster.create_topic("orders")
    config = {"bootstrap.servers": balsa_cluster.nodes[balsa_cluster.leader("orders")]}
    producer = Producer({**config, "enable.idempotence": True})
    send(producer, "tea")
    balsa_cluster.isolate_leader("orders")
    send(producer, "mugs")
    with closing(Consumer({**config, "group.id": "shop", "auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe(["orders"])
        assert [record.value() for record in consumer.consume(2, 120)] == [b"tea", b"mugs"]


def test_a_cluster_outlives_its_thread_and_ignores_the_developers_variables(monkeypatch):
    monkeypatch.setenv("BALSA_CREDENTIALS", "missing.toml")
    with ThreadPoolExecutor() as pool:
        cluster = pool.submit(Cluster, 1).result()
    with cluster:
        cluster.run("kv", "put", "drink", "thé")
        cluster.kill(1)
        cluster.restore()
        assert cluster.run("kv", "get", "drink", "--timeout", "1m") == "thé\n"
        with pytest.raises(BalsaError) as missing:
            cluster.kill_leader("missing")
        assert missing.value.exit_code == 3
    assert not cluster.dir.exists()
    with pytest.raises(BalsaError, match="stopped"):
        cluster.run("status")


@pytest.mark.balsa(nodes=2, secure=True)
class TestMarkers:
    @pytest.mark.balsa(nodes=1)
    def test_the_closest_marker_wins_for_each_option(self, balsa_cluster):
        assert list(balsa_cluster.nodes) == [1] and balsa_cluster.ca_file


def test_a_failed_start_names_its_cause():
    with pytest.raises(BalsaError, match="--zones") as refused:
        Cluster(nodes=2, zones=3)
    assert refused.value.exit_code == 2


def test_a_failed_test_shows_its_logs_and_faults_and_keeps_its_data(pytester):
    pytester.makepyfile("""
        import pytest, time

        @pytest.mark.balsa(faults=["cut"], seed=7)
        def test_it(balsa_cluster):
            balsa_cluster.run("kv", "put", "drink", "tea")
            while not balsa_cluster.faults:
                time.sleep(0.05)
            balsa_cluster.lose_responses(2)
            assert not balsa_cluster.nodes
    """)
    result = pytester.runpytest_subprocess("--balsa-keep")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["*log of node 3*", "* s  cut ? ? (random)", "* s  lose-responses 2", "*seed=7*"])
    kept = re.search(r"balsa up --dir (.*)", result.stdout.str())[1]
    with subprocess.Popen([find_program(), "up", "--dir", kept, "-o", "json"], stdout=subprocess.PIPE) as up:
        try:
            server = json.loads(up.stdout.readline())["nodes"][0]["address"]
            assert subprocess.check_output([find_program(), "--servers", server, "kv", "get", "drink"]) == b"tea\n"
        finally:
            up.terminate()


@pytest.mark.balsa(spread_leaders=True, secure=True)
def test_leaders_can_be_spread(balsa_cluster):
    balsa_cluster.create_topic("orders", partitions=6)
    assert {balsa_cluster.leader("orders", partition) for partition in range(6)} == {1, 2, 3}


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.balsa(secure=True)
def test_a_rebalance_takes_the_partitions_away_and_assigns_them_again(balsa_cluster, protocol):
    balsa_cluster.create_topic("orders")
    events = []
    with closing(Consumer({**balsa_cluster.kafka_config, "group.id": "shop", "group.protocol": protocol})) as consumer:
        consumer.subscribe(["orders"], on_assign=lambda *_: events.append("assigned"), on_lost=lambda *_: events.append("lost"))

        def poll_until(count):
            deadline = time.monotonic() + 60
            while len(events) < count and time.monotonic() < deadline:
                consumer.poll(0.1)

        poll_until(1)
        balsa_cluster.rebalance("shop")
        poll_until(3)
        assert events == ["assigned", "lost", "assigned"]
