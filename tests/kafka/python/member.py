"""member.py ASSIGNOR BROKERS: a group member that reports each assignment, record, commit and lost offset."""

import os
import select
import sys
from contextlib import suppress

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition


def report(event: str, partition: int, offset: int, value: str = "-") -> None:
    """One write to a file in append mode, so the file orders the events of all members."""
    os.write(1, f"{os.getpid()} {event} {partition} {offset} {value}\n".encode())


def assigned(_: Consumer, partitions: list[TopicPartition]) -> None:
    for one in partitions:
        report("assigned", one.partition, -1)


member = Consumer(
    {
        "bootstrap.servers": sys.argv[2],
        "partition.assignment.strategy": sys.argv[1],
        "group.id": "storm",
        "auto.offset.reset": "error",
        "enable.auto.commit": False,
        "session.timeout.ms": 1000,
        "heartbeat.interval.ms": 100,
        "reconnect.backoff.max.ms": 200,
        "retry.backoff.max.ms": 200,
    }
)
member.subscribe(["default"], on_assign=assigned)
# Standard input ends with the test.
while not select.select([0], [], [], 0)[0]:
    message = member.poll(0.2)
    if message is None:
        continue
    if message.error():
        if message.error().code() == KafkaError._AUTO_OFFSET_RESET:
            report("lost", message.partition(), -1)
        continue
    report("read", message.partition(), message.offset(), message.value().decode())
    if message.offset() % 5 == 4:
        with suppress(KafkaException):
            if not member.commit(message, asynchronous=False)[0].error:
                report("committed", message.partition(), message.offset() + 1)
