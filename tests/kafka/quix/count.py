"""SERVERS STATE: counts the words of `lines` into `counts`."""

import os
import signal
import sys

from quixstreams import Application
from quixstreams.exceptions.assignment import PartitionAssignmentError


def count(_word, state):
    total = state.get("count", 0) + 1
    state.set("count", total)
    return total


def hang(_count, word, _timestamp, _headers):
    """Holds a transaction open until the scenario kills this process."""
    while word == "hang" and os.path.exists("hang"):
        signal.pause()


app = Application(
    broker_address=sys.argv[1],
    state_dir=sys.argv[2],
    consumer_group="counter",
    auto_offset_reset="earliest",
    processing_guarantee="exactly-once",
    commit_interval=0.2,
    # Each process has a new transactional id, so only the timeout aborts a killed one's transaction.
    producer_extra_config={"transaction.timeout.ms": 20000},
    consumer_extra_config={"session.timeout.ms": 10000, "heartbeat.interval.ms": 500},
)
lines = app.dataframe(app.topic("lines", value_deserializer="str"))
words = lines.apply(str.split, expand=True)
words = words.group_by(lambda word: word, name="word", key_serializer="str", key_deserializer="str")
words.apply(count, stateful=True).to_topic(app.topic("counts", key_serializer="str")).update(hang, metadata=True)
try:
    app.run()
except PartitionAssignmentError as error:
    if "NOT_LEADER_FOR_PARTITION" not in str(error.__cause__):
        raise
    # Quix does not retry if a leader moves while it joins its group. Restart, as a supervisor would.
    print("restarting:", error.__cause__, file=sys.stderr, flush=True)
    os.execv(sys.executable, [sys.executable, *sys.argv])
