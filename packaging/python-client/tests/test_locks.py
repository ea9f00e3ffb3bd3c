"""Locks and elections have one holder, who learns of a loss in time."""

import json
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from balsa_client import Client, Leader, LockHeld
from support import FAILOVER_SECONDS, PATIENCE, background, wait_for, within


def contenders(cluster):
    return len(cluster.run("kv", "get", "nightly/", "--prefix", "--output=json").splitlines())


def test_waiters_get_the_lock_in_order_with_rising_tokens(balsa_cluster, client):
    def take():
        with client.lock("nightly") as lock:
            order.append(lock.token)
            return lock.token

    order = []
    with ThreadPoolExecutor() as threads:
        with client.lock("nightly") as first:
            second = threads.submit(take)
            wait_for(lambda: contenders(balsa_cluster) == 2)
            third = threads.submit(take)
            wait_for(lambda: contenders(balsa_cluster) == 3)
            assert order == []
        assert not first.held
        assert first.token < second.result(PATIENCE) < third.result(PATIENCE)
    assert order == sorted(order)
    assert client.leader("nightly") is None


def test_python_and_the_command_line_exclude_each_other(balsa_cluster, client):
    command = ["elect", "nightly", "shell", "--", "sh", "-c", "echo $BALSA_LOCK_TOKEN; read line"]
    with client.elect("nightly", "python") as lock, background(balsa_cluster, *command) as shell:
        wait_for(lambda: contenders(balsa_cluster) == 2)
        shown = json.loads(balsa_cluster.run("elect", "nightly", "--leader", "--output=json"))
        assert shown["value"] == "python"
        assert shown["token"] == lock.token
        lock.release()
        token = int(shell.stdout.readline())
        assert token > lock.token
        assert client.leader("nightly") == Leader(b"shell", token)
        with pytest.raises(LockHeld, match="shell"):
            client.lock("nightly", wait=0)
        assert contenders(balsa_cluster) == 1


def test_lost_responses_leave_one_key(balsa_cluster, client):
    balsa_cluster.lose_responses(3)
    with client.lock("nightly", wait=0) as lock:
        assert contenders(balsa_cluster) == 1
        assert client.leader("nightly").token == lock.token


@pytest.mark.parametrize("fault", ["kill", "freeze", "isolate"])
def test_a_lock_outlasts_its_ttl_when_its_node_fails(balsa_cluster, connect, fault):
    connect().leader("nightly")
    node = balsa_cluster.leader(":keys")
    with connect(node).lock("nightly", ttl=6) as lock:
        getattr(balsa_cluster, fault)(node, wait=False)
        assert not lock.wait_lost(7)
        assert connect(node % 3 + 1).leader("nightly").token == lock.token


def test_a_waiter_leaves_a_frozen_node(balsa_cluster, connect):
    with ThreadPoolExecutor() as threads, connect(1).lock("nightly") as first:
        second = threads.submit(connect(2).lock, "nightly")
        wait_for(lambda: contenders(balsa_cluster) == 2)
        balsa_cluster.freeze(2)
        first.release()
        with second.result(FAILOVER_SECONDS) as lock:
            assert lock.held


def test_a_holder_that_is_cut_off_knows_before_its_lease_expires(balsa_cluster, connect, cleanup):
    connect().leader("nightly")
    node = balsa_cluster.leader(":keys") % 3 + 1
    other = connect(node % 3 + 1)
    lock = cleanup.enter_context(Client(balsa_cluster.nodes[node], timeout=2)).lock("nightly", ttl=5)
    balsa_cluster.freeze(node, wait=False)
    assert lock.wait_lost(PATIENCE)
    assert other.leader("nightly").token == lock.token
    with other.lock("nightly", wait=PATIENCE):
        balsa_cluster.restore()
        assert not lock.held


@pytest.mark.parametrize("command", [["fault", "expire-lease", "nightly"], ["kv", "delete", "nightly/", "--prefix"]])
def test_a_holder_learns_that_its_lock_was_taken_away(balsa_cluster, client, command):
    with client.lock("nightly", ttl=600) as lock:
        balsa_cluster.run(*command)
        with within(FAILOVER_SECONDS):
            assert lock.wait_lost(PATIENCE)


def test_a_waiter_that_loses_its_place_queues_again(balsa_cluster, client):
    def waiters_key():
        lines = balsa_cluster.run("kv", "get", "nightly/", "--prefix", "--output=json").splitlines()
        return next((entry["key"] for entry in map(json.loads, lines) if entry["value"] == "waiter"), None)

    with ThreadPoolExecutor() as threads, client.lock("nightly") as first:
        second = threads.submit(client.elect, "nightly", "waiter")
        key = wait_for(waiters_key)
        balsa_cluster.expire_lease(key)
        wait_for(lambda: waiters_key() not in (None, key))
        assert not second.done()
        first.release()
        second.result(PATIENCE).release()


def test_a_suspended_holder_knows_as_soon_as_it_continues(balsa_cluster, client):
    program = """if True:
        import signal, sys, balsa_client
        lock = balsa_client.Client(sys.argv[1]).lock("nightly", ttl=3)
        print(lock.held, flush=True)
        signal.raise_signal(signal.SIGSTOP)
        print(lock.held)
    """
    command = [sys.executable, "-c", program, balsa_cluster.bootstrap_servers]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as holder:
        try:
            assert holder.stdout.readline() == "True\n"
            with client.lock("nightly", wait=PATIENCE):
                holder.send_signal(signal.SIGCONT)
                assert holder.stdout.readline() == "False\n"
        finally:
            holder.kill()
