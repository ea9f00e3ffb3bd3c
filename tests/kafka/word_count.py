"""Scenarios for stream processors. An application counts the words of `lines`, and writes each new count to `counts`."""

from collections import Counter
from pathlib import Path

from scenario import COORDINATOR, append, balsa, compact, consume, leader_killed, partitions, read, wait_for


def write_lines(words):
    """Returns how often it wrote each word. The frequencies differ, so that survivors are spread over the changelog."""
    lines = [[f"word{word}" for word in range(line, words, 3)] for line in range(words)]
    append("lines", ((f"line{number}", " ".join(line)) for number, line in enumerate(lines)))
    return Counter(word for line in lines for word in line)


def counts():
    return Counter({record["key"]: int(record["value"]) for record in read("counts")})


def has_committed_all(group, topics):
    described = balsa("consumers", "describe", group, check=False)
    committed = {(one["topic"], one["partition"]): one["position"] for found in described for one in found["positions"]}
    tails = (((topic, one["partition"]), one["tail"]) for topic in topics for one in partitions(topic))
    return all((committed.get(partition) or 0) == tail for partition, tail in tails)


def count_and_rebuild(start, group, inputs, changelogs):
    """`start(name)` starts the application without local state. `inputs` are all topics that it consumes, upstream first."""
    for topic in ("lines", "counts"):
        balsa("topic", "create", topic, "--partitions", 2)
    application = start("first")
    written = write_lines(60)
    wait_for("the first counts", lambda: counts() >= written)
    written += write_lines(50)
    with leader_killed(changelogs[0]):
        written += write_lines(40)
        # Processing is at least once: a rebalance may count a line again.
        wait_for("the counts without that node", lambda: counts() >= written)
        wait_for("all input to be committed", lambda: has_committed_all(group, inputs))
        application.kill()
        compact(*changelogs)

    # The node that missed the pass is now needed for a majority.
    before = Counter({record["key"]: int(record["value"]) for record in balsa("read", "counts")})
    with leader_killed(changelogs[0]):
        start("second")
        expected = before + write_lines(60)
        wait_for("the counts to continue from the changelog", lambda: counts() >= expected)
        assert counts() == expected, f"counted too often: {counts() - expected}"


def exact_counts(records):
    """Each word's counts must be 1, 2, 3 and so on."""
    seen = Counter()
    for record in records:
        seen[record["key"]] += 1
        assert int(record["value"]) == seen[record["key"]], f"expected the count {seen[record['key']]}: {record}"
    return seen


def kill_in_transaction(application):
    """While the file `hang` exists, the application hangs after it has sent the count of that word."""
    Path("hang").touch()
    append("lines", [("last", "hang")])
    wait_for("an uncommitted count", lambda: any(one["key"] == "hang" for one in consume("counts", "read_uncommitted")))
    application.kill()
    Path("hang").unlink()


def count_exactly_once(start, group, inputs, changelogs):
    """As `count_and_rebuild`, with transactions. `inputs` omits the topics that the application writes itself."""
    for topic in ("lines", "counts"):
        balsa("topic", "create", topic, "--partitions", 2)
    application = start("first")
    written = write_lines(60)
    wait_for("the first counts", lambda: exact_counts(read("counts")) >= written)
    with leader_killed(COORDINATOR, after=lambda: written.update(write_lines(50))):
        written += write_lines(40)
        wait_for("the counts without that node", lambda: exact_counts(read("counts")) >= written)
        wait_for("all input to be committed", lambda: has_committed_all(group, inputs))
        kill_in_transaction(application)
        compact(*changelogs)
        assert len(balsa("read", changelogs[0])) == len(written), "compaction must leave one committed count for each word"

    with leader_killed(changelogs[0]):
        start("second")
        written += Counter(["hang"]) + write_lines(60)
        wait_for("the counts to continue from the changelog", lambda: exact_counts(read("counts")) >= written)
        counted = exact_counts(consume("counts"))
        assert counted == written, f"counted too often: {counted - written}; too rarely: {written - counted}"
