"""One HTTP/1.1 connection. It retries nothing; `nodes` does that.

`http.client` cannot read on after a timeout, which a stream must do whenever its topic is quiet. Here a read consumes
nothing until it is complete, so it can be repeated after a `TimeoutError`. Every failure is an `OSError`.
"""

import re
import socket
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode

from .clock import now

_LINE_BYTES_MAX = 64 << 10
_RECEIVE_BYTES = 256 << 10


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    query: Mapping[str, str | bytes | int | None] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes = b""

    def encode(self, headers: Mapping[str, str]) -> bytes:
        """Adds `headers`, and leaves out parameters that are None."""
        query = urlencode({name: value for name, value in self.query.items() if value is not None}, quote_via=quote)
        lines = [f"{self.method} {self.path}{'?' if query else ''}{query} HTTP/1.1"]
        for name, value in {**headers, **self.headers, "Content-Length": str(len(self.body))}.items():
            if not (value.isascii() and value.isprintable()):
                raise ValueError(f"the header {name} must be printable ASCII")
            lines.append(f"{name}: {value}")
        return "\r\n".join([*lines, "", ""]).encode() + self.body


class Connection:
    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None, deadline: float) -> None:
        self._buffer = bytearray()
        self._unread: int | None = 0  # Of the body. None while it comes in chunks.
        self._closes = False
        self._socket = socket.create_connection((host, port), _seconds_until(deadline))
        try:
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls:
                self._socket.settimeout(_seconds_until(deadline))
                self._socket = tls.wrap_socket(self._socket, server_hostname=host)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._socket.close()

    def is_reusable(self) -> bool:
        """Sending on a connection that the node has closed would make a write's outcome unknown for no reason."""
        if self._closes or self._unread != 0 or self._buffer:
            return False
        try:
            self._socket.settimeout(0)
            self._socket.recv(1)
        except OSError as error:
            return isinstance(error, BlockingIOError | ssl.SSLWantReadError)
        return False

    def send(self, request: bytes, deadline: float) -> int:
        """Returns the response's status, and leaves its body to be read."""
        self._socket.settimeout(_seconds_until(deadline))
        self._socket.sendall(request)
        end = self._find(b"\r\n\r\n", deadline)
        head = self._take(end)[:-2].lower()
        if not (status := re.match(rb"http/1\.[01] (\d{3})", head)):
            raise ConnectionError("the response is not HTTP; the node may require TLS")
        self._closes = b"\r\nconnection: close\r\n" in head
        if length := re.search(rb"\r\ncontent-length: *(\d+)\r\n", head):
            self._unread = int(length[1])
        elif b"\r\ntransfer-encoding: chunked\r\n" in head:
            self._unread = None
        elif status[1] != b"204":
            raise ConnectionError("the response has no length")
        return int(status[1])

    def read_some(self, deadline: float) -> bytes:
        """The next part of the body, or nothing at its end."""
        if self._unread is not None:
            self._fill(self._unread, deadline)
            body = self._take(self._unread)
            self._unread = 0
            return body
        start = self._find(b"\r\n", deadline)
        if not (digits := re.match(rb"[0-9a-fA-F]+", self._buffer[:start])):
            raise ConnectionError("the response has an invalid chunk")
        size = int(digits[0], 16)
        self._fill(start + size + 2, deadline)
        if size == 0:
            self._unread = 0
        return self._take(start + size + 2)[start:-2]

    def read_all(self, deadline: float) -> bytes:
        return b"".join(iter(lambda: self.read_some(deadline), b""))

    def _find(self, delimiter: bytes, deadline: float) -> int:
        """The position after the first `delimiter`."""
        while (position := self._buffer.find(delimiter)) < 0:
            if len(self._buffer) > _LINE_BYTES_MAX:
                raise ConnectionError("the response is not HTTP")
            self._fill(len(self._buffer) + 1, deadline)
        return position + len(delimiter)

    def _fill(self, size: int, deadline: float) -> None:
        while len(self._buffer) < size:
            self._socket.settimeout(_seconds_until(deadline))
            if not (received := self._socket.recv(_RECEIVE_BYTES)):
                raise ConnectionError("the node closed the connection")
            self._buffer += received

    def _take(self, size: int) -> bytes:
        taken = bytes(self._buffer[:size])
        del self._buffer[:size]
        return taken


def _seconds_until(deadline: float) -> float:
    """Never zero, which would make a socket non-blocking."""
    return max(deadline - now(), 0.001)
