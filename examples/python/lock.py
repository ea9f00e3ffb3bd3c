"""Guards writes with a lock's fencing token, so that a holder that has lost the lock cannot write."""

import os
from contextlib import contextmanager
from urllib.parse import urlsplit

import etcd3

ENDPOINT = urlsplit(os.getenv("ETCD_ENDPOINTS", "http://127.0.0.1:7400").split(",")[0])  # etcd3 takes only one.


@contextmanager
def locked(etcd):
    """Yields the lock and its fencing token, which is the create revision of its key."""
    lock = etcd.lock("report", ttl=60)  # Longer work must call lock.refresh().
    while not lock.acquire(timeout=1):  # Short waits, because etcd3 can miss a release.
        pass
    try:
        holder, metadata = etcd.get(lock.key)
        if holder != lock.uuid:
            raise RuntimeError("the lock has already expired")
        yield lock, metadata.create_revision
    finally:
        lock.release()


def write(etcd, lock, token, author):
    """Checks the token and writes in one transaction. After a separate check, the lock could still expire."""
    accepted, _ = etcd.transaction(
        compare=[etcd.transactions.create(lock.key) == token],
        success=[etcd.transactions.put("/report/author", author)],
        failure=[],
    )
    print(f"{author} writes with token {token}: {'accepted' if accepted else 'refused'}")


with etcd3.client(ENDPOINT.hostname, ENDPOINT.port, timeout=30) as etcd, locked(etcd) as (alice, alice_token):
    write(etcd, alice, alice_token, "alice")
    alice.lease.revoke()  # As if Alice had stalled until her lease expired.
    with locked(etcd) as (bob, bob_token):
        write(etcd, bob, bob_token, "bob")
        write(etcd, alice, alice_token, "alice")
