"""Workers share shards evenly, and a shard's work ends before its next holder's begins."""

import threading
from collections import Counter

import pytest
from balsa_client import Client, ClientError, Fence, Fenced
from support import PATIENCE, background, wait_for


class Board:
    """Records who works on which shard, and what must never happen."""

    def __init__(self):
        self.running = {}
        self.tokens = {}
        self.violations = []
        self.lock = threading.Lock()

    def work(self, worker):
        def work(shard):
            with self.lock:
                if shard.number in self.running:
                    self.violations.append(f"{worker} began shard {shard.number} beside {self.running[shard.number]}")
                if shard.token <= self.tokens.get(shard.number, 0):
                    self.violations.append(f"the token of shard {shard.number} did not rise")
                self.running[shard.number] = worker
                self.tokens[shard.number] = shard.token
            shard.wait_lost()
            with self.lock:
                self.running.pop(shard.number, None)

        return work

    def await_counts(self, **counts):
        wait_for(lambda: Counter(self.running.copy().values()) == counts)


@pytest.fixture
def board():
    board = Board()
    yield board
    assert board.violations == []


def test_shards_move_as_workers_come_and_go(balsa_cluster, client, board):
    with client.share("billing", 7, board.work("a"), value="a") as first:
        board.await_counts(a=7)
        balsa_cluster.lose_responses(8)
        with client.share("billing", 7, board.work("b")), client.share("billing", 7, board.work("c")):
            board.await_counts(a=3, b=2, c=2)
            assert [board.running[number] for number in range(3)] == ["a"] * 3
            assert client.leader("billing.0").value == b"a"
            assert client.leader("billing.0").token == board.tokens[0]
            first.stop()
            board.await_counts(b=4, c=3)
    assert board.running == {}
    assert balsa_cluster.run("kv", "get", "billing.", "--prefix") == ""


def test_a_shard_stays_until_its_work_has_returned(client, board):
    asked = threading.Event()
    may_return = threading.Event()

    def slow(shard):
        board.work("a")(shard)
        if shard.number == 1:
            asked.set()
            may_return.wait(PATIENCE)

    with client.share("billing", 2, slow, value="a"):
        board.await_counts(a=2)
        with client.share("billing", 2, board.work("b")):
            assert asked.wait(PATIENCE)
            with pytest.raises(ClientError, match="is held by b'a'"):
                client.lock("billing.1", wait=2)
            may_return.set()
            board.await_counts(a=1, b=1)


def test_a_worker_that_is_cut_off_stops_first_and_rejoins_later(balsa_cluster, connect, board):
    with Client(balsa_cluster.nodes[3]) as cut_off, cut_off.share("billing", 4, board.work("a"), ttl=4):
        with connect(1).share("billing", 4, board.work("b")):
            board.await_counts(a=2, b=2)
            balsa_cluster.isolate(3)
            board.await_counts(b=4)
            balsa_cluster.restore()
            board.await_counts(a=2, b=2)


def test_a_worker_with_another_number_of_shards_is_refused(balsa_cluster, client, board):
    with client.share("billing", 2, board.work("a")):
        with pytest.raises(ClientError, match="2 shards, not 3"):
            client.share("billing", 3, board.work("b"))
        assert len(balsa_cluster.run("kv", "get", "billing.workers/", "--prefix", "-ojson").splitlines()) == 1


@pytest.mark.parametrize("error", [ZeroDivisionError, Fenced, None])
def test_work_that_ends_by_itself_stops_the_worker(client, error):
    def work(shard):
        if shard.number == 0:
            shard.wait_lost()
        elif error:
            raise error

    worker = client.share("billing", 2, work)
    if error:
        with pytest.raises(error):
            worker.wait(PATIENCE)
    assert worker.wait(PATIENCE)
    assert client.leader("billing.0") is None


@pytest.mark.parametrize(
    "command", [["fault", "expire-lease", "billing.0"], ["kv", "delete", "billing.0/", "--prefix"]]
)
def test_work_that_is_fenced_after_a_loss_starts_again(balsa_cluster, client, command):
    fences = []

    def work(shard):
        fences.append(shard.fence)
        shard.wait_lost()
        raise Fenced

    with client.share("billing", 1, work, ttl=600):
        wait_for(lambda: fences)
        balsa_cluster.run(*command)
        wait_for(lambda: len(fences) == 2)
        assert fences[1] == Fence("billing.0", client.leader("billing.0").token)
        assert fences[1].token > fences[0].token


def test_python_and_the_command_line_share_shards(balsa_cluster, client, board):
    def holders():
        return Counter(leader.value for number in range(5) if (leader := client.leader(f"billing.{number}")))

    with client.share("billing", 5, board.work("a"), value="a"):
        board.await_counts(a=5)
        with background(balsa_cluster, "elect", "billing", "shell", "--shards=5", "--", "sleep", "600"):
            wait_for(lambda: holders() == {b"a": 3, b"shell": 2})
            with client.share("billing", 5, board.work("b"), value="b"):
                wait_for(lambda: holders() == {b"a": 2, b"shell": 2, b"b": 1})
        board.await_counts(a=5)
