"""The public operations. Each builds a request, and leaves retries and threads to the other modules."""

import json
import os
import socket
import ssl
from collections.abc import Callable, Iterable, Mapping
from itertools import count

from .clock import back_off, now
from .connection import Request
from .errors import VersionConflict
from .gateway import Gateway
from .locks import Leader, Lock, acquire, find_leader
from .nodes import Node, Nodes
from .records import (
    Fence,
    Receipt,
    Record,
    Versioned,
    record_from_wire,
    record_to_wire,
    to_base64,
    to_bytes,
    topic_path,
)
from .shards import Shard, Worker
from .stream import Stream
from .writes import Writer


class Client:
    """A client of one cluster, which threads may share. Text is encoded as UTF-8.

    `servers` are addresses or URLs, in a list or separated by commas. `timeout` limits the retries of each operation,
    in seconds. `ca_file`, `tls` or an https URL turns on TLS, which `user` and `password`, or `token`, need. A `token`
    that is a function is called for each request.

    Operations raise `ClientError` when the cluster refuses them, and `Unavailable` after the timeout.
    """

    def __init__(
        self,
        servers: str | Iterable[str],
        *,
        timeout: float = 30,
        ca_file: str | os.PathLike[str] | None = None,
        tls: ssl.SSLContext | None = None,
        user: str | None = None,
        password: str | None = None,
        token: str | Callable[[], str] | None = None,
    ) -> None:
        addresses = [address.strip() for address in (servers.split(",") if isinstance(servers, str) else servers)]
        if tls and ca_file:
            raise ValueError("pass either ca_file or tls")
        if not tls and (ca_file or any(address.startswith("https://") for address in addresses)):
            tls = ssl.create_default_context(cafile=ca_file)
        if not tls and (user or token):
            raise ValueError("a password or token needs TLS; pass ca_file, or use https URLs")
        authorization = _authorization(user, password, token)
        self._nodes = Nodes((Node(address, tls, authorization) for address in addresses), timeout)
        self._writer = Writer(self._nodes)
        self._gateway = Gateway(self._nodes)

    def close(self) -> None:
        """Closes the idle connections. Streams, locks and workers are closed separately."""
        self._nodes.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def append(
        self,
        topic: str,
        *values: str | bytes,
        key: str | bytes | None = None,
        headers: Mapping[str, str | bytes] | None = None,
        partition: int | None = None,
        expected_offset: int | None = None,
        fence: Fence | None = None,
    ) -> Receipt:
        """Appends the values exactly once, as one atomic batch. Raises `OffsetConflict` or `Fenced`."""
        if not values:
            raise ValueError("an append needs at least one value")
        body = "\n".join(json.dumps(record_to_wire(key, value, headers or {})) for value in values).encode()
        conditions = {"expected_offset": expected_offset, "fence": str(fence) if fence else None}
        query: dict[str, str | int | None] = {"format": "records", "partition": partition}
        request = Request("POST", topic_path(topic, "records"), query | conditions, body=body)
        return self._writer.append(topic, request)

    def get(self, topic: str, key: str | bytes) -> Versioned | None:
        """The key's newest committed record, linearizably, or None if it is absent. The topic needs an index."""
        request = Request("GET", topic_path(topic, "keys", key), {"format": "record"})

        def attempt(node: Node, deadline: float) -> Versioned | None:
            response = node.exchange(request, deadline)
            if response.body.get("absent"):
                return None
            found = response.checked().body
            return Versioned(**vars(record_from_wire(found)), version=found["version"])

        return self._nodes.retry(attempt)

    def put(
        self,
        topic: str,
        key: str | bytes,
        value: str | bytes,
        *,
        if_version: str | None = None,
        if_absent: bool = False,
        fence: Fence | None = None,
    ) -> Receipt:
        """Appends the key's next record exactly once. Raises `VersionConflict` or `Fenced`."""
        if if_absent and if_version is not None:
            raise ValueError("pass either if_version or if_absent")
        condition = {"If-None-Match": "*"} if if_absent else _if_match(if_version)
        return self._write_key("PUT", topic, key, to_bytes(value), condition, fence)

    def delete(
        self, topic: str, key: str | bytes, *, if_version: str | None = None, fence: Fence | None = None
    ) -> Receipt:
        """Appends a tombstone exactly once, after which the key is absent. Raises `VersionConflict` or `Fenced`."""
        return self._write_key("DELETE", topic, key, b"", _if_match(if_version), fence)

    def update(
        self,
        topic: str,
        key: str | bytes,
        change: Callable[[bytes | None], str | bytes],
        *,
        fence: Fence | None = None,
    ) -> Receipt:
        """Puts `change(value)` if the key is unchanged meanwhile, and otherwise starts again.

        `change` gets None for an absent key, and may raise to give up. `VersionConflict` means that other writers won
        until the timeout.
        """
        deadline = now() + self._nodes.timeout
        conflicts = count()
        while True:
            current = self.get(topic, key)
            value = change(current.value if current else None)
            version = current.version if current else None
            try:
                return self.put(topic, key, value, if_version=version, if_absent=not current, fence=fence)
            except VersionConflict:
                if now() >= deadline:
                    raise
            back_off(next(conflicts), deadline)

    def history(self, topic: str, key: str | bytes) -> list[Record]:
        """The key's committed records, the oldest first, with its tombstones. The topic needs an index."""
        records: list[Record] = []
        offset: int | None = 0
        while offset is not None:
            request = Request("GET", topic_path(topic, "keys", key), {"format": "history", "from": offset})
            page = self._nodes.call(request)
            records.extend(record_from_wire(record) for record in page["records"])
            offset = page["next"]
        return records

    def read(
        self, topic: str, *, start: str = "earliest", partition: int | None = None, key: str | bytes | None = None
    ) -> Stream:
        """The records up to the topic's present end. `start` is "earliest", "latest", a time, offsets or a cursor."""
        return self._stream(topic, start, partition, key, follow=False)

    def follow(
        self, topic: str, *, start: str = "earliest", partition: int | None = None, key: str | bytes | None = None
    ) -> Stream:
        """Like `read`, but it waits for new records."""
        return self._stream(topic, start, partition, key, follow=True)

    def raise_fence(self, topic: str, fence: Fence) -> None:
        """Refuses lower tokens from now on, and waits for their open transactions. Raises `Fenced`.

        Call it before reading, to see everything that earlier holders will ever append.
        """
        self._nodes.call(Request("PUT", topic_path(topic, "fences", fence.name), {"token": fence.token}), writes=True)

    def fences(self, topic: str) -> list[Fence]:
        """The highest token under each name."""
        listed = self._nodes.call(Request("GET", topic_path(topic, "fences")))["fences"]
        return [Fence(fence["name"], int(fence["token"])) for fence in listed]

    def lock(self, name: str, *, ttl: int = 10, wait: float | None = None) -> Lock:
        """Waits for the lock, in order of arrival. Raises `LockHeld` after `wait` seconds."""
        return self.elect(name, _this_process(), ttl=ttl, wait=wait)

    def elect(self, name: str, value: str | bytes, *, ttl: int = 10, wait: float | None = None) -> Lock:
        """Like `lock`, with the value that `leader` shows to others."""
        return acquire(self._gateway, name, to_bytes(value), ttl, wait)

    def leader(self, name: str) -> Leader | None:
        """Who leads the election or holds the lock, if anyone does."""
        return find_leader(self._gateway, name)

    def share(
        self, name: str, shards: int, work: Callable[[Shard], object], *, value: str | None = None, ttl: int = 10
    ) -> Worker:
        """Joins the workers that share the shards. `work` must return soon after `shard.held` becomes false."""
        return Worker(self._gateway, name, shards, work, to_bytes(value or _this_process()), ttl)

    def _write_key(
        self, method: str, topic: str, key: str | bytes, body: bytes, condition: Mapping[str, str], fence: Fence | None
    ) -> Receipt:
        query = {"fence": str(fence) if fence else None}
        request = Request(method, topic_path(topic, "keys", key), query, condition, body)
        return self._writer.write(topic, request, now() + self._nodes.timeout)

    def _stream(self, topic: str, start: str, partition: int | None, key: str | bytes | None, follow: bool) -> Stream:
        query = {"from": start, "partition": partition, "key": key, "follow": json.dumps(follow)}
        return Stream(self._nodes, Request("GET", topic_path(topic, "records"), query))


def _authorization(
    user: str | None, password: str | None, token: str | Callable[[], str] | None
) -> Callable[[], str | None]:
    if (user is None) != (password is None) or (user is not None and token is not None):
        raise ValueError("pass either user and password, or token")
    if token is not None:
        return lambda: f"Bearer {token() if callable(token) else token}"
    return lambda: None if user is None else "Basic " + to_base64(f"{user}:{password}")


def _if_match(version: str | None) -> dict[str, str]:
    return {} if version is None else {"If-Match": f'"{version}"'}


def _this_process() -> str:
    return f"process {os.getpid()} on {socket.gethostname()}"
