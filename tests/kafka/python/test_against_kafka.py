"""A real Kafka broker and Waltz get the same records, and must give a seeded script the same answers."""

import os

import pytest
from clients import fill
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from servers import QUICK_JAVA, TIMEOUT, Site, cluster, real_kafka, run

SEED = os.environ.get("WALTZ_TEST_SEED", "1")
ROUNDS = os.environ.get("WALTZ_TEST_ROUNDS", "100")
ERRORS = """OffsetOutOfRangeException OffsetMetadataTooLarge UNKNOWN_TOPIC_OR_PARTITION REBALANCE_IN_PROGRESS
    ILLEGAL_GENERATION UNKNOWN_MEMBER_ID INCONSISTENT_GROUP_PROTOCOL NON_EMPTY_GROUP GROUP_ID_NOT_FOUND"""


@pytest.mark.all_clients
def test_a_script_gets_the_same_answers(site: Site) -> None:
    [node], kafka = cluster(site, 1, 4), real_kafka(site, 4, QUICK_JAVA)
    producer = Producer({"bootstrap.servers": kafka, "enable.idempotence": True})
    for record in fill(node):
        partition, _, time, key, headers, value = record.split("|")
        pairs = [tuple(pair.split("=")) for pair in headers.split(",") if pair]
        producer.produce("default", value, key or None, int(partition), timestamp=int(time), headers=pairs)
    assert producer.flush(TIMEOUT) == 0
    node.waltz("admin partition trim --partition=1 --to=99 --yes")
    admin = AdminClient({"bootstrap.servers": kafka})
    for deleted in admin.delete_records([TopicPartition("default", 1, 100)]).values():
        deleted.result()

    ours, theirs = (run(*QUICK_JAVA, "Script", broker, SEED, ROUNDS) for broker in (node.kafka, kafka))
    answers = list(zip(ours.splitlines(), theirs.splitlines(), strict=True))
    different = [f"{index}: Waltz {one}, Kafka {other}" for index, (one, other) in enumerate(answers) if one != other]
    assert not different, "\n".join(different[:30])
    assert [error for error in ERRORS.split() if error not in ours] == []
    print(f"{len(answers)} answers are the same")
