"""Groups through kills of consumers and nodes, and through an outage of the cluster metadata."""

import os
import random
import sys
from collections import Counter
from subprocess import Popen

import pytest
from clients import GO_CLIENTS, commit, consumer, set_offset
from confluent_kafka import TopicPartition
from servers import HERE, WALTZ, Node, Site, attempt, brokers, cluster, is_whole, kill, until

PARTITIONS = 3
KILLS = int(os.environ.get("WALTZ_TEST_KILLS", 50 if os.environ.get("WALTZ_TEST_LONG") == "1" else 6))
ASSIGNOR = os.environ.get("WALTZ_TEST_ASSIGNOR", "range")
MEMBERS = {
    "confluent-kafka": [sys.executable, HERE / "member.py", ASSIGNOR],
    "aiokafka": [sys.executable, HERE / "aio_member.py"],
    "sarama": [GO_CLIENTS, "sarama", "member"],
    "kafka-go": [GO_CLIENTS, "kafka-go", "member"],
}
FIRST, *OTHERS = MEMBERS


@pytest.mark.parametrize("client", [FIRST, *(pytest.param(name, marks=pytest.mark.all_clients) for name in OTHERS)])
def test_a_group_misses_nothing_and_repeats_only_what_it_had_not_committed(site: Site, client: str) -> None:
    nodes, chance = cluster(site, 3, PARTITIONS), random.Random(os.environ.get("WALTZ_TEST_SEED", "1"))
    servers = [f"--server={node.listen}" for node in nodes]

    def member() -> Popen[bytes]:
        return site.spawn("members", *MEMBERS[client], brokers(nodes))

    def events(kind: str = "") -> list[tuple[str, str, int, int, str]]:
        rows = (row.split() for row in site.lines("members.out") if kind in row)
        return [(who, event, int(partition), int(offset), value) for who, event, partition, offset, value in rows]

    def work_until_a_commit() -> None:
        commits = len(events("committed"))

        def work() -> bool:
            # The log decides what must be read, so an append may fail.
            values = "\n".join(str(chance.random()) for _ in range(13))
            attempt(WALTZ, "append", *servers, f"--partition={chance.randrange(PARTITIONS)}", "-", stdin=values)
            return len(events("committed")) > commits + 12

        until(work)

    # The group begins with offsets. librdkafka restarts a partition that is revoked while it asks for the earliest
    # offset, and delivers those records when it gets the partition again, whatever was committed in between.
    with consumer(brokers(nodes), "storm") as starter:
        assert commit(starter, [TopicPartition("default", number, 0) for number in range(PARTITIONS)]) == "OK"
    members = [member() for _ in range(3)]
    work_until_a_commit()
    for turn, index in enumerate([chance.randrange(3) for _ in range(KILLS)]):
        if turn % 2:
            kill(nodes[index].process)
            work_until_a_commit()
            nodes[index].start()
        else:
            kill(members[index])
            members[index] = member()
            work_until_a_commit()

    feeds = {number: nodes[0].json(f"feed --partition={number} --data") for number in range(PARTITIONS)}
    log = {(number, one["id"], one["data"]) for number, feed in feeds.items() for one in feed}
    until(lambda: {event[2:] for event in events("read")} >= log)
    committed, allowed = Counter(), {}
    for who, event, partition, offset, value in events():
        if event == "assigned":
            allowed[who, partition] = range(committed[partition], len(log))
        elif event == "read":
            assert (partition, offset, value) in log
            assert offset in allowed[who, partition], f"{who} in partition {partition}"
            allowed[who, partition] = [offset + 1]
        else:
            assert event == "committed", f"{who} lost its offset in partition {partition}"
            committed[partition] = max(committed[partition], offset)
    assert not any("panicked" in node.log() for node in nodes)
    print(f"{len(log)} records, {len(events('read')) - len(log)} repeated, {len(events('assigned'))} assignments")


def test_a_member_that_joins_during_an_outage_reads_after_it(site: Site) -> None:
    broker = Node(site, 1, "--partitions=1", "--replicas=3")
    others = [Node(site, number, f"--coordinator={broker.listen}", is_broker=False) for number in (2, 3)]
    until(lambda: is_whole(broker))
    broker.append("default", "a b")
    assert set_offset(broker, "report", "default", 1) == "OK"
    for node in others:
        kill(node.process)
    # A cooperative member fetches offsets only for partitions that are new to it.
    settings = {"heartbeat.interval.ms": 100, "partition.assignment.strategy": "cooperative-sticky"}
    with consumer(broker.kafka, "report", settings) as reader:
        reader.subscribe(["default"])
        # The outage outlasts the five seconds for which a node waits for a metadata write.
        assert all(message.error() for message in reader.consume(100, 8))
        for node in others:
            node.start()
        assert until(lambda: [one.value() for one in reader.consume(1, 1) if not one.error()]) == [b"b"]
