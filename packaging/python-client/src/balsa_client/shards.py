"""Shares numbered shards evenly among workers, with the keys of `balsa elect --shards`.

A worker registers `NAME.workers/LEASE`, and shard N is the election `NAME.N`. Each round reads all these keys, and
moves the worker towards its quota. A key that a lost response or a delayed request has left is handled like any other.

Invariant: a worker deletes a shard's key, or revokes its lease, only after the shard's work has returned.
"""

import threading
from collections.abc import Callable
from contextlib import closing, suppress

from .errors import ClientError, Unavailable
from .gateway import Entry, Gateway, LeaseGone, Listing, Watch, contender_key
from .lease import Hold, Lease


class Shard(Hold):
    """`held` also becomes false when the shard is due to move to another worker."""

    def __init__(self, lease: Lease, name: str, number: int, token: int) -> None:
        super().__init__(lease, f"{name}.{number}", token)
        self.number = number


class _Job(threading.Thread):
    def __init__(self, shard: Shard, work: Callable[[Shard], object]) -> None:
        super().__init__(name=f"balsa shard {shard.fence.name}", daemon=True)
        self.shard = shard
        self.error: BaseException | None = None
        self.ended_unasked = False
        self._work = work

    def run(self) -> None:
        try:
            self._work(self.shard)
        except BaseException as error:
            self.error = error
        self.ended_unasked = self.shard.held


class Worker:
    """Runs `work` in a thread for each of its shards, until `stop` or the end of a `with` block.

    After losing its lease, it waits for all work to return, and registers again.
    """

    def __init__(
        self, gateway: Gateway, name: str, count: int, work: Callable[[Shard], object], value: bytes, ttl: int
    ) -> None:
        if count < 1:
            raise ValueError(f"the number of shards is {count}; it must be at least 1")
        self._gateway = gateway
        self._name = name
        self._count = count
        self._work = work
        self._value = value
        self._ttl = ttl
        self._jobs: dict[int, _Job] = {}
        self._is_stopping = False
        self._error: BaseException | None = None
        self._stopped = threading.Event()
        threading.Thread(target=self._run, args=(self._register(),), name=f"balsa worker {name}", daemon=True).start()

    def stop(self) -> None:
        """Asks all work to return, and does not wait. It may be called from `work` or a signal handler."""
        self._is_stopping = True
        for job in list(self._jobs.values()):
            job.shard._end()

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until the worker has stopped, and raises the error that stopped it. False after `timeout` seconds."""
        if not self._stopped.wait(timeout):
            return False
        error, self._error = self._error, None
        if error:
            raise error
        return True

    def __enter__(self) -> "Worker":
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()
        self.wait()

    def _register(self) -> Lease:
        lease = Lease(self._gateway, self._ttl)
        count = str(self._count).encode()
        try:
            self._gateway.enqueue(f"{self._name}.workers", lease.id, count)
            for worker in self._gateway.list(f"{self._name}.workers/").entries:
                if worker.lease == lease.id:
                    break
                if worker.value != count:
                    theirs = worker.value.decode(errors="replace")
                    raise ClientError(f"the workers of {self._name} share {theirs} shards, not {self._count}")
        except BaseException:
            lease.revoke()
            raise
        return lease

    def _run(self, lease: Lease) -> None:
        try:
            self._serve(lease)
            while not self._is_stopping:
                with suppress(Unavailable, LeaseGone):
                    self._serve(self._register())
        except BaseException as error:
            self._fail(error)
        finally:
            self._stopped.set()

    def _serve(self, lease: Lease) -> None:
        """Returns once the worker stops or has lost its registration, and all work has returned."""

        def has_news() -> bool:
            return self._is_stopping or not all(job.is_alive() for job in self._jobs.values())

        try:
            with closing(Watch(self._gateway.nodes, f"{self._name}.")) as watch, suppress(LeaseGone):
                while lease.seconds_left() and not self._is_stopping:
                    with suppress(Unavailable):
                        watch.wait(self._balance(lease), has_news)
        finally:
            for job in self._jobs.values():
                job.shard._end()
            for job in list(self._jobs.values()):
                job.join()
                self._collect(job, was_needed=False)
            lease.revoke()

    def _balance(self, lease: Lease) -> int:
        """One round. Returns the revision that it has read."""
        # Before the read, which then shows whether their work failed because the shard was lost.
        finished = [job for job in self._jobs.values() if not job.is_alive()]
        listing = self._gateway.list(f"{self._name}.")
        quota = self._quota(listing, lease)
        own, free = self._shards(listing, lease)
        for number, job in list(self._jobs.items()):
            is_own = number in own and own[number].created == job.shard.token
            if job in finished:
                if is_own:
                    self._gateway.delete(own.pop(number))
                self._collect(job, was_needed=is_own and job.ended_unasked)
            elif not is_own:
                job.shard._end()
        if self._is_stopping:
            return listing.revision

        kept = sorted(number for number in own if number not in self._jobs or self._jobs[number].shard.held)
        for number in kept[quota:]:
            if number in self._jobs:
                self._jobs[number].shard._end()
            else:
                self._gateway.delete(own[number])
        for number in kept[:quota]:
            if number not in self._jobs and lease.seconds_left():
                job = _Job(Shard(lease, self._name, number, own[number].created), self._work)
                job.start()
                self._jobs[number] = job
        self._take([number for number in free if number not in self._jobs][: max(0, quota - len(own))], lease)
        return listing.revision

    def _take(self, numbers: list[int], lease: Lease) -> None:
        """The next round starts their work. After a failure its view is outdated, so it reads again."""
        for number in numbers:
            if not self._gateway.take(f"{self._name}.{number}", lease.id, self._value):
                return

    def _quota(self, listing: Listing, lease: Lease) -> int:
        prefix = f"{self._name}.workers/".encode()
        workers = [entry.lease for entry in listing.entries if entry.key.startswith(prefix)]
        if lease.id not in workers:
            raise LeaseGone("the worker's registration was deleted")
        each, extra = divmod(self._count, len(workers))
        return each + (workers.index(lease.id) < extra)

    def _shards(self, listing: Listing, lease: Lease) -> tuple[dict[int, Entry], list[int]]:
        """The keys of this worker's shards, and the shards that nobody holds."""
        holders: dict[bytes, Entry] = {}
        for entry in listing.entries:
            holders.setdefault(entry.key.removeprefix(f"{self._name}.".encode()).partition(b"/")[0], entry)
        own: dict[int, Entry] = {}
        free: list[int] = []
        for number in range(self._count):
            holder = holders.get(str(number).encode())
            if holder is None:
                free.append(number)
            elif holder.key == contender_key(f"{self._name}.{number}", lease.id):
                own[number] = holder
        return own, free

    def _collect(self, job: _Job, *, was_needed: bool) -> None:
        """Work that ends while its shard is held stops the worker. After a loss, it is expected to be fenced."""
        del self._jobs[job.shard.number]
        if job.error and (was_needed or not isinstance(job.error, ClientError)):
            self._fail(job.error)
        elif was_needed:
            self.stop()

    def _fail(self, error: BaseException) -> None:
        self._error = self._error or error
        self.stop()
