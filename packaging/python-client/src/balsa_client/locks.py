"""Locks and elections, with the keys of `balsa lock` and `balsa elect`.

Each contender has the key `NAME/LEASE`. The oldest key is the holder's, and its create revision is the token.
"""

import threading
from contextlib import closing, suppress
from dataclasses import dataclass

from .clock import deadline_after, now
from .errors import ClientError, LockHeld, Unavailable
from .gateway import Entry, Gateway, LeaseGone, Watch, contender_key
from .lease import Hold, Lease


@dataclass(frozen=True)
class Leader:
    """The holder of a lock, or the leader of an election."""

    value: bytes
    token: int


class Lock(Hold):
    """A lock or leadership. It lasts until `release`, the end of a `with` block, or its loss."""

    def __init__(self, gateway: Gateway, lease: Lease, name: str, entry: Entry) -> None:
        super().__init__(lease, name, entry.created)
        threading.Thread(target=self._guard, args=(gateway, entry), name=f"balsa lock {name}", daemon=True).start()

    def release(self) -> None:
        """Never fails: if the cluster cannot be reached, the lock is free once its lease expires."""
        self._lease.revoke()

    def __enter__(self) -> "Lock":
        return self

    def __exit__(self, *exception: object) -> None:
        self.release()

    def _guard(self, gateway: Gateway, entry: Entry) -> None:
        """Deleting the key frees the lock, although its lease can still be renewed."""
        try:
            with closing(Watch(gateway.nodes, entry.key.decode())) as watch, suppress(ClientError):
                while self.held:
                    with suppress(Unavailable):
                        listing = gateway.read(entry.key)
                        if not any(found.created == entry.created for found in listing.entries):
                            return
                        watch.wait(listing.revision, lambda: not self.held)
        finally:
            self._lease.abandon()


def find_leader(gateway: Gateway, name: str) -> Leader | None:
    entries = gateway.list(f"{name}/", limit=1).entries
    return Leader(entries[0].value, entries[0].created) if entries else None


def acquire(gateway: Gateway, name: str, value: bytes, ttl: int, wait: float | None) -> Lock:
    deadline = deadline_after(wait)
    while True:
        lease = Lease(gateway, ttl)
        try:
            with suppress(LeaseGone):
                gateway.enqueue(name, lease.id, value)
                if entry := _await_turn(gateway, lease, name, deadline):
                    return Lock(gateway, lease, name, entry)
        except BaseException:
            lease.revoke()
            raise
        lease.revoke()
        if now() >= deadline:
            raise Unavailable(f"the lease was lost while waiting for {name}")


def _await_turn(gateway: Gateway, lease: Lease, name: str, deadline: float) -> Entry | None:
    """None if the place in the queue is lost."""
    key = contender_key(name, lease.id)
    with closing(Watch(gateway.nodes, f"{name}/")) as watch:
        while True:
            listing = gateway.list(f"{name}/", limit=1)
            if not listing.entries or not lease.seconds_left():
                return None
            holder = listing.entries[0]
            if holder.key == key:
                return holder
            if now() >= deadline:
                raise LockHeld(f"{name} is held by {holder.value[:200]!r}, with the token {holder.created}")
            if not gateway.read(key).entries:
                return None
            watch.wait(listing.revision, lambda: now() >= deadline)
