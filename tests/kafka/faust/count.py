"""Counts the words of `lines` into `counts`, with a table in memory. The environment names the SERVERS."""

import os

import faust

app = faust.App(
    "counter",
    broker=[f"kafka://{server}" for server in os.environ["SERVERS"].split(",")],
    topic_partitions=2,
    topic_replication_factor=3,
    broker_commit_interval=0.2,
    broker_session_timeout=10,
    broker_heartbeat_interval=0.5,
)
lines = app.topic("lines", value_serializer="raw")
words = app.topic("words", internal=True)
counts = app.topic("counts")
totals = app.Table("totals", default=int)


@app.agent(lines)
async def split(stream):
    async for line in stream:
        for word in line.decode().split():
            await words.send(key=word, value=word)


@app.agent(words)
async def count(stream):
    async for word in stream:
        totals[word] += 1
        await counts.send(key=word, value=totals[word])


app.main()
