"""SERVERS TOPIC: a compacted topic rejects a record without a key, and DeleteRecords, with Kafka's error codes."""

import sys

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

INVALID_RECORD, POLICY_VIOLATION = 87, 44
settings, topic = {"bootstrap.servers": sys.argv[1]}, sys.argv[2]

producer, codes = Producer(settings), []
producer.produce(topic, "no key", partition=0, on_delivery=lambda error, _: codes.append(error and error.code()))
producer.flush()
assert codes == [INVALID_RECORD], f"a record without a key got {codes}"

admin = AdminClient(settings)
(deletion,) = admin.delete_records([TopicPartition(topic, 0, 200)]).values()
error = deletion.exception()
assert error and error.args[0].code() == POLICY_VIOLATION, f"DeleteRecords got {error}"
