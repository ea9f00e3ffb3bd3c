"""Records, receipts and fences, and their forms in Balsa's HTTP API."""

from base64 import b64decode, b64encode
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote


@dataclass(frozen=True)
class Record:
    partition: int
    offset: int
    timestamp_ms: int
    """When the log appended it."""
    key: bytes | None
    value: bytes | None
    """None in a tombstone."""
    headers: tuple[tuple[str, bytes | None], ...]


@dataclass(frozen=True)
class Versioned(Record):
    """A key's newest record."""

    key: bytes
    value: bytes
    version: str
    """Opaque. Pass it as `if_version`."""


@dataclass(frozen=True)
class Receipt:
    """Where a majority has stored a record, or the first record of a batch."""

    partition: int
    offset: int
    version: str | None
    """The key's new version, after `put`."""


@dataclass(frozen=True)
class Fence:
    """A write under a fence is refused once its partition has seen a higher token with that name."""

    name: str
    token: int

    def __str__(self) -> str:
        return f"{self.name}:{self.token}"


def to_bytes(data: str | bytes) -> bytes:
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, bytes):
        return data
    raise TypeError(f"expected str or bytes, not {type(data).__name__}")


def to_base64(data: str | bytes) -> str:
    return b64encode(to_bytes(data)).decode()


def topic_path(topic: str, *rest: str | bytes) -> str:
    parts = [to_bytes(part) for part in (topic, *rest)]
    if not all(parts):
        raise ValueError("a topic, key or fence name must not be empty")
    return "/topics/" + "/".join(quote(part, safe="") for part in parts)


def record_to_wire(key: str | bytes | None, value: str | bytes, headers: Mapping[str, str | bytes]) -> dict[str, Any]:
    return {
        "key": None if key is None else to_base64(key),
        "value": to_base64(value),
        "encoding": "base64",
        "headers": [{"key": name, "value": to_base64(data), "encoding": "base64"} for name, data in headers.items()],
    }


def record_from_wire(wire: dict[str, Any]) -> Record:
    return Record(
        partition=wire["partition"],
        offset=wire["offset"],
        timestamp_ms=wire["timestamp"],
        key=_decode(wire, "key"),
        value=_decode(wire, "value"),
        headers=tuple((header["key"], _decode(header, "value")) for header in wire.get("headers", ())),
    )


def _decode(wire: dict[str, Any], field: str) -> bytes | None:
    text: str | None = wire.get(field)
    if text is None:
        return None
    return b64decode(text) if wire.get("encoding") == "base64" else text.encode()
