"""The clock of all deadlines, and the pauses between retries."""

import random
import sys
import time

_PAUSE_MIN = 0.01
_PAUSE_MAX = 0.5


def now() -> float:
    """Seconds that also pass while the machine is suspended, because a lease expires meanwhile."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    if sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    return time.monotonic()


def deadline_after(seconds: float | None) -> float:
    return float("inf") if seconds is None else now() + seconds


def back_off(failures: int, deadline: float) -> None:
    """Sleeps for a random time that grows with the failures, so that clients do not retry in step."""
    longest = min(_PAUSE_MIN * 2 ** min(failures, 10), _PAUSE_MAX)
    time.sleep(max(0, min(random.uniform(0, longest), deadline - now())))
