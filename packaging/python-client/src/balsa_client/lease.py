"""A lease that a thread renews, and what a client holds through it.

Invariant: a lease counts as lost before the cluster can expire it, and then stays lost. Holders read the clock
themselves, so this does not depend on the renewing thread being scheduled.
"""

import threading
from contextlib import suppress

from .clock import deadline_after, now
from .errors import ClientError
from .gateway import Gateway, Grant
from .nodes import ATTEMPT_SECONDS
from .records import Fence

_TRUSTED_SHARE = 0.8
"""The rest of the TTL is the holder's time to stop, as with `balsa lock`."""
_RENEWED_AFTER_SHARE = 0.25
_ATTEMPT_SHARE = 0.15
"""Leaves time to try every node of three."""
_CLOCK_CHECK_SECONDS = 0.5
"""Timers stand still while the machine is suspended."""


class Lease:
    def __init__(self, gateway: Gateway, ttl: int) -> None:
        if ttl < 1:
            raise ValueError(f"ttl is {ttl}; it must be at least 1 second")
        self._gateway = gateway
        self._grant: Grant = gateway.grant(ttl)
        self._is_abandoned = False
        self.id = self._grant.lease
        self.changed = threading.Condition()
        threading.Thread(target=self._renew, name=f"balsa lease {self.id:x}", daemon=True).start()

    def seconds_left(self) -> float:
        """Zero once it is lost."""
        with self.changed:
            trusted_until = self._grant.sent_at + self._grant.ttl * _TRUSTED_SHARE
            return 0 if self._is_abandoned else max(0, trusted_until - now())

    def abandon(self) -> None:
        """Stops renewing it, and tells its holders."""
        with self.changed:
            self._is_abandoned = True
            self.changed.notify_all()

    def revoke(self) -> None:
        """Deletes its keys. If no node confirms that, they are deleted when it expires."""
        self.abandon()
        with suppress(ClientError):
            self._gateway.revoke(self.id, now() + min(self._grant.ttl, self._gateway.nodes.timeout))

    def _renew(self) -> None:
        attempt_seconds = min(ATTEMPT_SECONDS, self._grant.ttl * _ATTEMPT_SHARE)
        try:
            while left := self._await_renewal():
                grant = self._gateway.renew(self.id, now() + left, attempt_seconds)
                with self.changed:
                    if self.seconds_left():
                        self._grant = grant
        except ClientError:
            pass  # It has expired, was not renewed in time, or the login has ended.
        finally:
            self.abandon()

    def _await_renewal(self) -> float:
        """Returns the seconds that are left when the next renewal is due."""
        with self.changed:
            due = self._grant.sent_at + self._grant.ttl * _RENEWED_AFTER_SHARE
            while self.seconds_left() and now() < due:
                self.changed.wait(min(due - now(), _CLOCK_CHECK_SECONDS))
            return self.seconds_left()


class Hold:
    """A lock, the leadership of an election, or a shard."""

    def __init__(self, lease: Lease, name: str, token: int) -> None:
        self._lease = lease
        self._has_ended = False
        self.token = token
        """Higher than that of every earlier holder."""
        self.fence = Fence(name, token)

    @property
    def held(self) -> bool:
        """False once the work must stop. It never becomes true again."""
        return not self._has_ended and self._lease.seconds_left() > 0

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until `held` is false, and returns True; or returns False after `timeout` seconds."""
        deadline = deadline_after(timeout)
        with self._lease.changed:
            while self.held and now() < deadline:
                self._lease.changed.wait(min(deadline - now(), self._lease.seconds_left(), _CLOCK_CHECK_SECONDS))
            return not self.held

    def _end(self) -> None:
        with self._lease.changed:
            self._has_ended = True
            self._lease.changed.notify_all()
