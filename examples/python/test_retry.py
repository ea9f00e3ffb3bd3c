"""A retry must not duplicate a record. With WITH_BUGS=1 it does. The fixture comes from the package balsa-cluster."""

import os
from contextlib import closing

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition

BUG = bool(os.getenv("WITH_BUGS"))


def test_an_order_is_stored_once(balsa_cluster):
    shop = Shop(balsa_cluster.bootstrap_servers)
    balsa_cluster.lose_responses()
    shop.order("tea")
    balsa_cluster.kill_leader("orders")
    assert shop.invoices() == ["tea"]


class Shop:
    """The application under test."""

    def __init__(self, servers):
        self.servers = servers
        self.producer = Producer({"bootstrap.servers": servers, "enable.idempotence": not BUG})

    def order(self, item):
        def check_delivery(error, _record):
            if error:
                raise KafkaException(error)

        self.producer.produce("orders", item, on_delivery=check_delivery)
        if self.producer.flush(60):
            raise TimeoutError("the order was not acknowledged")

    def invoices(self):
        """Reads to the end of the topic's only partition, so that duplicates would show."""
        config = {
            "bootstrap.servers": self.servers,
            "group.id": "shop",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
        }
        with closing(Consumer(config)) as consumer:
            consumer.assign([TopicPartition("orders", 0, OFFSET_BEGINNING)])
            items = []
            while (record := consumer.poll(60)) is not None:
                if not record.error():
                    items.append(record.value().decode())
                elif record.error().code() == KafkaError._PARTITION_EOF:
                    return items
                else:
                    raise KafkaException(record.error())
            raise TimeoutError("the orders could not be read")
