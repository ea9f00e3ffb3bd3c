"""The calls of etcd's JSON gateway that locks and shards need, each in a form that is safe to repeat."""

import json
import time
from base64 import b64decode
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from .clock import now
from .connection import Connection, Request
from .errors import ClientError
from .nodes import ATTEMPT_SECONDS, Json, Node, Nodes, Response, Retry
from .records import to_base64

_NOT_FOUND = 404
_TICK_SECONDS = 0.1
_WATCH_SECONDS = 1.0


class LeaseGone(ClientError):
    """The lease has expired, or was revoked."""


@dataclass(frozen=True)
class Entry:
    key: bytes
    value: bytes
    created: int
    lease: int


@dataclass(frozen=True)
class Listing:
    revision: int
    entries: list[Entry]
    """The oldest first."""


@dataclass(frozen=True)
class Grant:
    """The lease lasts at least `ttl` seconds from `sent_at`. The node's own count starts later."""

    lease: int
    ttl: int
    sent_at: float


def contender_key(name: str, lease: int) -> bytes:
    return f"{name}/{lease:x}".encode()


class Gateway:
    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes

    def grant(self, ttl: int) -> Grant:
        """The lease of an attempt whose response was lost has no keys, and expires."""
        request = _request("lease/grant", {"TTL": ttl})
        response = self.nodes.retry(lambda node, deadline: node.exchange(request, deadline).checked())
        return Grant(int(response.body["ID"]), int(response.body["TTL"]), response.sent_at)

    def renew(self, lease: int, deadline: float, attempt_seconds: float) -> Grant:
        request = _request("lease/keepalive", {"ID": str(lease)})

        def attempt(node: Node, deadline: float) -> Grant:
            response = node.exchange(request, deadline).checked()
            if "result" not in response.body:  # A streaming call reports its error with status 200.
                raise Retry(response.body.get("error"))
            ttl = int(response.body["result"].get("TTL", 0))
            if ttl <= 0:
                raise LeaseGone(f"lease {lease:x} has expired")
            return Grant(lease, ttl, response.sent_at)

        return self.nodes.retry(attempt, deadline=deadline, attempt_seconds=attempt_seconds)

    def revoke(self, lease: int, deadline: float) -> None:
        with suppress(LeaseGone):
            self._call("lease/revoke", {"ID": str(lease)}, deadline)

    def read(self, key: bytes) -> Listing:
        return self._range({"key": to_base64(key)})

    def list(self, prefix: str, limit: int = 0) -> Listing:
        return self._range({**_below(prefix), "sort_target": "CREATE", "sort_order": "ASCEND", "limit": limit})

    def enqueue(self, name: str, lease: int, value: bytes) -> None:
        """Creates the lease's key below `name`. A retry keeps its place."""
        self._put_unless({"key": to_base64(contender_key(name, lease))}, name, lease, value)

    def take(self, name: str, lease: int, value: bytes) -> bool:
        """Creates the lease's key if there is none below `name`. After a lost response it may wrongly return False."""
        return self._put_unless(_below(f"{name}/"), name, lease, value)

    def delete(self, entry: Entry) -> None:
        """Compares the revision, so that a delayed attempt cannot delete a later key of the same name."""
        key = {"key": to_base64(entry.key)}
        compare = {**key, "target": "CREATE", "result": "EQUAL", "create_revision": str(entry.created)}
        self._call("kv/txn", {"compare": [compare], "success": [{"request_delete_range": key}]})

    def _put_unless(self, existing: Json, name: str, lease: int, value: bytes) -> bool:
        compare = {**existing, "target": "CREATE", "result": "EQUAL", "create_revision": "0"}
        put = {"key": to_base64(contender_key(name, lease)), "value": to_base64(value), "lease": str(lease)}
        return bool(self._call("kv/txn", {"compare": [compare], "success": [{"request_put": put}]}).get("succeeded"))

    def _range(self, body: Json) -> Listing:
        found = self._call("kv/range", body)
        entries = [
            Entry(
                b64decode(kv["key"]),
                b64decode(kv.get("value", "")),
                int(kv["create_revision"]),
                int(kv.get("lease", 0)),
            )
            for kv in found.get("kvs", ())
        ]
        return Listing(int(found["header"].get("revision", 0)), entries)

    def _call(self, path: str, body: Json, deadline: float | None = None) -> Json:
        def attempt(node: Node, deadline: float) -> Response:
            response = node.exchange(_request(path, body), deadline)
            if response.status == _NOT_FOUND and "code" in response.body:
                raise LeaseGone(response.body.get("message"))
            return response.checked()

        return self.nodes.retry(attempt, writes=path != "kv/range", deadline=deadline).body


class Watch:
    """Shortens the wait between two reads of a prefix.

    It is only a hint. Callers decide by linearizable reads, which also move the client away from a bad node.
    """

    def __init__(self, nodes: Nodes, prefix: str) -> None:
        self._nodes = nodes
        self._prefix = prefix
        self._node: Node | None = None
        self._connection: Connection | None = None

    def wait(self, revision: int, is_done: Callable[[], bool]) -> None:
        """Returns when a key may have changed since `revision`, when `is_done`, or after a second."""
        deadline = now() + _WATCH_SECONDS
        if self._node is not self._nodes.current:
            self.close()
            self._open(revision)
        while now() < deadline and not is_done():
            if self._has_changed():
                return

    def close(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None
        self._node = None

    def _open(self, revision: int) -> None:
        request = _request("watch", {"create_request": {**_below(self._prefix), "start_revision": str(revision + 1)}})
        node = self._nodes.current
        with suppress(Retry):
            _, self._connection = node.open(request, now() + ATTEMPT_SECONDS)
            self._node = node

    def _has_changed(self) -> bool:
        """Waits for one tick, and consumes all changes that have arrived, because one read covers them."""
        if not self._connection:
            time.sleep(_TICK_SECONDS)
            return False
        has_changed = False
        deadline = now() + _TICK_SECONDS
        try:
            while now() < deadline:
                received = self._connection.read_some(0 if has_changed else deadline)
                if not received or b'"canceled"' in received:
                    raise ConnectionError("the watch has ended")
                has_changed |= b'"events"' in received
        except TimeoutError:
            pass
        except OSError:
            self.close()
        return has_changed


def _request(path: str, body: Json) -> Request:
    return Request("POST", f"/v3/{path}", body=json.dumps(body).encode())


def _below(prefix: str) -> Json:
    start = prefix.encode()
    return {"key": to_base64(start), "range_end": to_base64(start[:-1] + bytes([start[-1] + 1]))}
