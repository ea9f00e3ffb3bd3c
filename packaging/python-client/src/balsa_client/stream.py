"""Reads a topic as server-sent events, and resumes on another node after the last event that it returned."""

import json
import threading
from collections import deque
from dataclasses import dataclass, replace

from .clock import back_off, deadline_after, now
from .connection import Connection, Request
from .errors import Unavailable
from .nodes import ATTEMPT_SECONDS, Json, Node, Nodes, Response, Retry
from .records import Record, record_from_wire

_TICK_SECONDS = 0.1
"""How soon a waiting reader notices `close`."""
_PROBE_SECONDS = 1.0
"""A quiet topic looks like a frozen or isolated node, so after this much silence the node is asked if it is ready."""
_SILENCE_SECONDS_MAX = 30.0
"""A ready node may still have a lagging replica, or the connection may be dead, so then the stream moves anyway."""


@dataclass(frozen=True)
class _Event:
    name: str
    id: str | None
    data: Json | None


class _Events:
    """The events of one response."""

    def __init__(self, node: Node, connection: Connection) -> None:
        self.node = node
        self.connection = connection
        self.heard_at = now()
        self.probed_at = now()
        self._complete: deque[bytes] = deque()
        self._partial = b""

    def next(self, deadline: float) -> _Event | None:
        """None at the deadline."""
        while True:
            while self._complete:
                if event := _parse(self._complete.popleft()):
                    self.heard_at = now()
                    return event
            try:
                received = self.connection.read_some(deadline)
            except TimeoutError:
                return None
            except OSError as error:
                raise Retry(error) from error
            if not received:
                raise Retry("the stream ended early")
            *complete, self._partial = (self._partial + received).split(b"\n\n")
            self._complete.extend(complete)


def _parse(text: bytes) -> _Event | None:
    """None for a heartbeat. Raises the error of a `failure` event."""
    fields = {name: value for name, _, value in (line.partition(b": ") for line in text.split(b"\n"))}
    name = fields.get(b"event", b"").decode()
    data = json.loads(fields[b"data"]) if b"data" in fields else None
    if name == "failure" and data:
        Response(data["status"], data, now()).checked()
    if data is None and b"id" not in fields:
        return None
    return _Event(name, fields[b"id"].decode() if b"id" in fields else None, data)


class Stream:
    """An iterator over committed records, in order within each partition, without loss or repeats.

    After `Unavailable`, iterating again continues where it stopped. Any thread may call `close`.
    """

    def __init__(self, nodes: Nodes, request: Request) -> None:
        self._nodes = nodes
        self._request = request
        self._cursor = ""
        self._next_offsets: dict[int, int] = {}
        self._failures = 0
        self._failing_since = 0.0
        self._is_closed = False
        self._reading = threading.Lock()
        # At once, so that "latest" means the time of the call.
        self._events: _Events | None = nodes.retry(self._connect)

    @property
    def cursor(self) -> str:
        """The place after the last returned record. Pass it as `start` to continue in another process."""
        return self._cursor

    def poll(self, timeout: float | None = None) -> Record | None:
        """The next record, or None after `timeout` seconds or at the end. Changing nodes can take longer."""
        deadline = deadline_after(timeout)
        try:
            with self._reading:
                return self._read(deadline)
        finally:
            if self._is_closed:
                self.close()

    def close(self) -> None:
        self._is_closed = True
        if self._reading.acquire(blocking=False):  # Otherwise the reader disconnects when it leaves.
            self._disconnect()
            self._reading.release()

    def __iter__(self) -> "Stream":
        return self

    def __next__(self) -> Record:
        if record := self.poll():
            return record
        raise StopIteration

    def __enter__(self) -> "Stream":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _read(self, deadline: float) -> Record | None:
        while not self._is_closed:
            events = self._events = self._events or self._nodes.retry(self._connect)
            try:
                event = events.next(min(deadline, now() + _TICK_SECONDS))
                if event is None:
                    self._check_quiet(events)
                elif record := self._accept(event):
                    return record
            except Retry as failure:
                self._fail_over(events.node, failure)
            except BaseException:
                self._disconnect()  # An event may be half read.
                raise
            if now() >= deadline:
                break
        return None

    def _connect(self, node: Node, deadline: float) -> _Events:
        resume = {"Last-Event-ID": self._cursor} if self._cursor else {}
        request = replace(self._request, headers={"Accept": "text/event-stream", **resume})
        status, connection = node.open(request, deadline)
        try:
            if status != 200:
                Response(status, json.loads(connection.read_all(deadline)), now()).checked()
            events = _Events(node, connection)
            start = events.next(deadline)
            if start is None or start.id is None:
                raise Retry("the stream did not start in time")
        except BaseException as error:
            connection.close()
            if isinstance(error, OSError | ValueError):
                raise Retry(f"status {status}: {error}") from error
            raise
        self._cursor = start.id
        return events

    def _accept(self, event: _Event) -> Record | None:
        self._failures = 0
        self._cursor = event.id or self._cursor
        if event.name == "end":
            self._is_closed = True
        if event.name or event.data is None:
            return None
        record = record_from_wire(event.data)
        # With many partitions, not every event has an id, so a node repeats records after a reconnect.
        if record.offset < self._next_offsets.get(record.partition, 0):
            return None
        self._next_offsets[record.partition] = record.offset + 1
        return record

    def _check_quiet(self, events: _Events) -> None:
        if now() - events.heard_at >= _SILENCE_SECONDS_MAX:
            self._disconnect()
            self._nodes.leave(events.node)
        elif now() - max(events.heard_at, events.probed_at) >= _PROBE_SECONDS:
            events.node.exchange(Request("GET", "/readyz"), now() + ATTEMPT_SECONDS).checked()
            events.probed_at = now()
            self._failures = 0

    def _fail_over(self, node: Node, failure: Retry) -> None:
        """A node without a majority still starts a stream, so only a record or a probe ends a series of failures."""
        self._disconnect()
        self._nodes.leave(node)
        if self._failures == 0:
            self._failing_since = now()
        deadline = self._failing_since + self._nodes.timeout
        if now() >= deadline:
            self._failures = 0
            raise Unavailable(f"no node serves the stream; the last failure was {node.address}: {failure}")
        back_off(self._failures, deadline)
        self._failures += 1

    def _disconnect(self) -> None:
        if self._events:
            self._events.connection.close()
            self._events = None
