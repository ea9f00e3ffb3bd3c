"""A client for Balsa, over HTTP and the standard library.

    with Client("127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420") as client:
        client.put("names", "ada", "user-17", if_absent=True)

Only the names below are public. `balsa manual python` describes them.
"""

from .client import Client
from .errors import ClientError, ConditionFailed, Fenced, LockHeld, OffsetConflict, Unavailable, VersionConflict
from .lease import Hold
from .locks import Leader, Lock
from .records import Fence, Receipt, Record, Versioned
from .shards import Shard, Worker
from .stream import Stream

__all__ = [
    "Client",
    "ClientError",
    "ConditionFailed",
    "Fence",
    "Fenced",
    "Hold",
    "Leader",
    "Lock",
    "LockHeld",
    "OffsetConflict",
    "Receipt",
    "Record",
    "Shard",
    "Stream",
    "Unavailable",
    "VersionConflict",
    "Versioned",
    "Worker",
]
