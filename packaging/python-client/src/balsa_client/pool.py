"""Idle connections or sessions, each of which only one thread may use at a time."""

import os
from collections import deque
from typing import Generic, TypeVar

T = TypeVar("T")


class Pool(Generic[T]):
    """Has at most as many items as were in use at once. It needs no lock, because a deque's ends are atomic."""

    def __init__(self) -> None:
        self._idle: deque[tuple[int, T]] = deque()

    def take(self) -> T | None:
        """Skips what was inherited by a fork: two processes in one session would suppress each other's records."""
        while True:
            try:
                process, item = self._idle.pop()
            except IndexError:
                return None
            if process == os.getpid():
                return item

    def put(self, item: T) -> None:
        self._idle.append((os.getpid(), item))
