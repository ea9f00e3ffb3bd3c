"""Sends requests to the cluster: chooses a node, retries on the others, and tracks whether a write may have happened.

Every request that comes here is safe to repeat. `writes` and `gateway` make theirs so.
"""

import json
import ssl
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import count
from typing import Any, TypeVar
from urllib.parse import urlsplit

from .clock import back_off, now
from .connection import Connection, Request
from .errors import ClientError, Fenced, OffsetConflict, Unavailable, VersionConflict
from .pool import Pool

T = TypeVar("T")
Json = dict[str, Any]

ATTEMPT_SECONDS = 2.0
"""How long a node gets to respond. It doubles once most nodes were too slow, so that a slow cluster still works."""

_DEFAULT_PORT = 7400
_TRANSIENT_STATUSES = {408, 429, 500, 502, 503, 504}


class Retry(Exception):
    """An attempt failed, and another may succeed."""

    def __init__(self, reason: object, *, may_have_happened: bool = False) -> None:
        super().__init__(str(reason))
        self.may_have_happened = may_have_happened


@dataclass(frozen=True)
class Response:
    status: int
    body: Json
    sent_at: float

    def checked(self) -> "Response":
        """Raises the error that the response stands for, if any."""
        if self.status < 300:
            return self
        message = str(self.body.get("error") or self.body.get("message") or f"status {self.status}")
        # etcd's gateway and proxies report no outcome.
        outcome = self.body.get("outcome", "may_have_happened" if self.status >= 500 else "did_not_happen")
        may_have_happened = outcome != "did_not_happen"
        awaits_transaction = self.status == 409 and not may_have_happened
        if self.status in _TRANSIENT_STATUSES or awaits_transaction:
            raise Retry(message, may_have_happened=may_have_happened)
        error = self._refusal(message)
        error.status = self.status
        error.may_have_happened = may_have_happened
        raise error

    def _refusal(self, message: str) -> ClientError:
        error: ClientError
        match self.body.get("condition"):
            case "version":
                error = VersionConflict(message)
                error.version = self.body.get("version")
            case "expected_offset":
                error = OffsetConflict(message)
                error.end_offset = self.body["end_offset"]
            case "fence":
                error = Fenced(message)
                if (highest := self.body.get("highest_token")) is not None:
                    error.highest_token = int(highest)
            case _:
                error = ClientError(message)
        return error


class Node:
    def __init__(self, address: str, tls: ssl.SSLContext | None, authorization: Callable[[], str | None]) -> None:
        url = urlsplit(address if "://" in address else f"//{address}")
        if not url.hostname or url.scheme not in ("", "http", "https") or url.path.strip("/") or "@" in url.netloc:
            raise ValueError("a server must be HOST:PORT, http://HOST:PORT or https://HOST:PORT")
        if url.scheme == "http" and tls:
            raise ValueError(f"{address} is a URL without TLS, but the client uses TLS")
        self.address = url.netloc
        self._host = url.hostname
        self._port = url.port or _DEFAULT_PORT
        self._tls = tls
        self._authorization = authorization
        self._idle: Pool[Connection] = Pool()
        self._is_closed = False

    def open(self, request: Request, deadline: float) -> tuple[int, Connection]:
        """Returns the response's status, and the connection with its unread body."""
        headers = {"Host": self.address}
        if authorization := self._authorization():
            headers["Authorization"] = authorization
        encoded = request.encode(headers)
        connection = self._connect(deadline)
        try:
            return connection.send(encoded, deadline), connection
        except BaseException as error:
            connection.close()
            if isinstance(error, OSError):
                raise Retry(error, may_have_happened=True) from error
            raise

    def finish(self, connection: Connection, deadline: float) -> Json:
        """Reads the body, and keeps the connection for another request."""
        try:
            body = connection.read_all(deadline)
        except OSError as error:
            connection.close()
            raise Retry(error, may_have_happened=True) from error
        self._idle.put(connection)
        if self._is_closed:
            self.close()
        try:
            parsed = json.loads(body)
        except ValueError:
            parsed = None
        return parsed if isinstance(parsed, dict) else {"error": body[:1000].decode(errors="replace").strip()}

    def exchange(self, request: Request, deadline: float) -> Response:
        sent_at = now()
        status, connection = self.open(request, deadline)
        return Response(status, self.finish(connection, deadline), sent_at)

    def close(self) -> None:
        self._is_closed = True
        while connection := self._idle.take():
            connection.close()

    def _connect(self, deadline: float) -> Connection:
        while connection := self._idle.take():
            if connection.is_reusable():
                return connection
            connection.close()
        try:
            return Connection(self._host, self._port, self._tls, deadline)
        except OSError as error:
            raise Retry(error) from error


class Nodes:
    """All threads use the same node until it fails one of them."""

    def __init__(self, nodes: Iterable[Node], timeout: float) -> None:
        self._nodes = list(nodes)
        if not self._nodes:
            raise ValueError("a client needs at least one server")
        self.current = self._nodes[0]
        self.timeout = timeout

    def leave(self, node: Node) -> None:
        if self.current is node:
            self.current = self._nodes[(self._nodes.index(node) + 1) % len(self._nodes)]

    def call(self, request: Request, *, writes: bool = False) -> Json:
        return self.retry(lambda node, deadline: node.exchange(request, deadline).checked().body, writes=writes)

    def retry(
        self,
        attempt: Callable[[Node, float], T],
        *,
        writes: bool = False,
        settles: Callable[[ClientError], bool] = lambda _: False,
        deadline: float | None = None,
        attempt_seconds: float = ATTEMPT_SECONDS,
    ) -> T:
        """Calls `attempt` with a node and a deadline until it does not raise `Retry`.

        `settles` says whether a refusal also proves that the earlier attempts have had no effect.
        """
        began = now()
        deadline = began + self.timeout if deadline is None else deadline
        may_have_happened = False
        too_slow: set[Node] = set()
        untrusted: set[Node] = set()
        for failures in count():
            node = self.current
            attempt_deadline = min(now() + attempt_seconds, deadline)
            try:
                return attempt(node, attempt_deadline)
            except ClientError as refusal:
                refusal.may_have_happened = writes and (
                    refusal.may_have_happened or (may_have_happened and not settles(refusal))
                )
                raise
            except Retry as failure:
                may_have_happened |= writes and failure.may_have_happened
                last = f"{node.address}: {failure}"
                if isinstance(failure.__cause__, ssl.SSLCertVerificationError):
                    untrusted.add(node)
            self.leave(node)
            if now() >= attempt_deadline:
                too_slow.add(node)
            if len(too_slow) > len(self._nodes) // 2:
                too_slow.clear()
                attempt_seconds *= 2
            back_off(failures, deadline)
            if now() >= deadline or len(untrusted) == len(self._nodes):
                break
        error = Unavailable(f"no node completed the request in {now() - began:.1f} s; the last failure was {last}")
        error.may_have_happened = may_have_happened
        raise error

    def close(self) -> None:
        for node in self._nodes:
            node.close()
