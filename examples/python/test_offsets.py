"""A consumer must commit an offset only after the work is done. With WITH_BUGS=1 it commits first."""

import os
import time
from contextlib import closing

from confluent_kafka import Consumer

BUG = bool(os.getenv("WITH_BUGS"))


def test_no_order_is_skipped(balsa_cluster):
    balsa_cluster.create_topic("orders")
    balsa_cluster.run("append", "orders", "tea")
    with closing(Billing(balsa_cluster.bootstrap_servers)) as billing:
        billing.fetch_until(lambda: billing.pending)
        balsa_cluster.rebalance("billing")
        billing.fetch_until(lambda: billing.assignments == 2)
        balsa_cluster.run("append", "orders", "mugs")
        billing.fetch_until(lambda: "mugs" in billing.pending)
        assert billing.write_invoices() == ["tea", "mugs"]


class Billing:
    """The application under test. It collects orders, and invoices them in batches."""

    def __init__(self, servers):
        config = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
        self.consumer = Consumer({"bootstrap.servers": servers, "heartbeat.interval.ms": 500, **config})
        self.pending, self.assignments = [], 0
        # The orders of a revoked partition belong to its next owner.
        self.consumer.subscribe(["orders"], on_assign=self.assigned, on_revoke=lambda *_: self.pending.clear())

    def assigned(self, _consumer, _partitions):
        self.assignments += 1

    def fetch_until(self, condition):
        deadline = time.monotonic() + 60
        while not condition():
            if time.monotonic() > deadline:
                raise TimeoutError("the consumer made no progress")
            if (record := self.consumer.poll(0.1)) is not None and not record.error():
                if BUG:
                    self.consumer.commit(record, asynchronous=False)
                self.pending.append(record.value().decode())

    def write_invoices(self):
        invoices, self.pending = self.pending, []
        if not BUG:
            self.consumer.commit(asynchronous=False)
        return invoices

    def close(self):
        self.consumer.close()
