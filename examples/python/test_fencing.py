"""A holder that has lost its lock must not write. With WITH_BUGS=1 it does not check the fencing token."""

import os
from urllib.parse import urlsplit

import etcd3

BUG = bool(os.getenv("WITH_BUGS"))


def test_a_former_holder_cannot_overwrite_the_report(balsa_cluster):
    endpoint = urlsplit(balsa_cluster.etcd_endpoints[0])
    with etcd3.client(endpoint.hostname, endpoint.port, timeout=30) as etcd:
        alice = Author(etcd)
        balsa_cluster.expire_lease("/locks/report")  # as if Alice had stalled
        Author(etcd).write("Bob's")
        alice.write("Alice's")
        assert etcd.get("/report")[0] == b"Bob's"


class Author:
    """The application under test. It takes the lock when it is created."""

    def __init__(self, etcd):
        self.etcd, self.lock = etcd, etcd.lock("report", ttl=60)
        if not self.lock.acquire(timeout=30):
            raise TimeoutError("another author holds the lock")
        self.token = etcd.get(self.lock.key)[1].create_revision

    def write(self, text):
        still_holds = [] if BUG else [self.etcd.transactions.create(self.lock.key) == self.token]
        self.etcd.transaction(compare=still_holds, success=[self.etcd.transactions.put("/report", text)], failure=[])
