"""Sample records, and the calls of confluent-kafka, kcat and Kafka's tools that several tests make."""

import random
from contextlib import closing
from datetime import datetime
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition
from servers import BUILT, QUICK_JAVA, TIMEOUT, Node, run, until

MOVED = (KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_NOT_AVAILABLE, KafkaError._WAIT_COORD)
GO_CLIENTS = BUILT / "go-clients"
# Each takes BROKERS TOPIC GROUP COUNT, prints that many records as a member of the group, and commits them.
READERS = {
    "java": [*QUICK_JAVA, "Read"],
    "kafkajs": ["node", BUILT / "node/read.js"],
    **{name: [GO_CLIENTS, name, "read"] for name in ("franz-go", "sarama", "sarama-fixed", "kafka-go")},
}


def fill(node: Node) -> list[str]:
    """Appends to four partitions. Returns the lines that a consumer must print, with the times of `waltz feed`."""
    chance, expected = random.Random(1), [[], [], [], []]
    for _ in range(40):
        transactions = []
        for index in range(60):
            size = 300_000 if chance.random() < 0.004 else chance.choice([0, 1, 31, 32, 63, 64, 500, 4096])
            one: dict[str, Any] = {"partition": index % 4, "data": chance.choice("aü") * size}
            key = headers = ""
            if chance.random() < 0.7:
                key = f"kö-{chance.randrange(99)}"
                one |= {"event": "paid", "labels": {"key": key, "shop": "north"}}
                headers = f"waltz.event=paid,key={key},shop=north"
            transactions.append(one)
            expected[index % 4].append(f"{key}|{headers}|{one['data']}")
        node.post(transactions)
    return [
        f"{partition}|{fed['id']}|{millis(fed['time'])}|{rest}"
        for partition in range(4)
        for fed, rest in zip(node.json(f"feed --partition={partition}"), expected[partition], strict=True)
    ]


def millis(time: str) -> int:
    parsed = datetime.fromisoformat(time.replace("Z", "+00:00"))
    return int(parsed.timestamp()) * 1000 + parsed.microsecond // 1000


def consumer(brokers: str, group: str, settings: dict[str, Any] | None = None) -> closing[Consumer]:
    usual = {"auto.offset.reset": "earliest", "enable.auto.commit": False, "check.crcs": True}
    return closing(Consumer({"bootstrap.servers": brokers, "group.id": group} | usual | (settings or {})))


def poll(reader: Consumer) -> Message:
    """Waits for the next record or error."""
    return until(lambda: reader.consume(1, 1))[0]


def line(message: Message) -> str:
    assert message.error() is None, message.error()
    headers = ",".join(f"{name}={value.decode()}" for name, value in message.headers() or [])
    key, value = (message.key() or b"").decode(), message.value().decode()
    return f"{message.partition()}|{message.offset()}|{message.timestamp()[1]}|{key}|{headers}|{value}"


def commit(reader: Consumer, offsets: list[TopicPartition]) -> str:
    """Commits, also while the coordinator changes. Returns the name of the error, or "OK"."""

    def once() -> str | None:
        try:
            error = next((one.error for one in reader.commit(offsets=offsets, asynchronous=False) if one.error), None)
        except KafkaException as failed:
            error = failed.args[0]
        return "OK" if error is None else None if error.code() in MOVED else error.name()

    return until(once)


def set_offset(node: Node, group: str, topic: str, offset: int, settings: dict[str, Any] | None = None) -> str:
    with consumer(node.kafka, group, settings) as reader:
        return commit(reader, [TopicPartition(topic, 0, offset)])


def offset_of(node: Node, group: str, topic: str) -> int | str:
    """Returns a group's offset in partition 0, or the name of the error."""

    def once() -> list[TopicPartition]:
        try:
            return reader.committed([TopicPartition(topic, 0)], TIMEOUT)
        except KafkaException as failed:
            assert failed.args[0].code() in MOVED
            return []

    with consumer(node.kafka, group) as reader:
        [found] = until(once)
        return found.error.name() if found.error else found.offset


def kcat(brokers: str, *arguments: object) -> list[str]:
    return run("kcat", "-b", brokers, "-q", "-m", TIMEOUT, *arguments).splitlines()


def consumer_groups(brokers: str, words: str) -> list[list[str]]:
    """Runs kafka-consumer-groups, and returns the words of each line."""
    tool = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
    output = run(*QUICK_JAVA, tool, "--bootstrap-server", brokers, "--timeout", 120_000, *words.split())
    return [row.split() for row in output.splitlines() if row.strip()]
