"""The scenario for stream processors. An application counts the words of `lines`, and writes each new count to `counts`."""

from collections import Counter

from scenario import append, balsa, compact, leader_killed, partitions, read, wait_for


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
