"""Unmodified clients and tools read a log from three nodes, and can't write it."""

import asyncio
import json
from collections.abc import Iterator

import pytest
from aiokafka import AIOKafkaConsumer
from clients import READERS, commit, consumer, consumer_groups, fill, kcat, line, offset_of, poll, set_offset
from confluent_kafka import KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from servers import QUICK_JAVA, TIMEOUT, Node, Site, attempt, brokers, cluster, request, run, until

Filled = tuple[list[Node], list[str]]
OTHER_CLIENTS = [pytest.param(name, marks=pytest.mark.all_clients) for name in READERS]


@pytest.fixture(scope="module")
def filled(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Filled]:
    with Site(tmp_path_factory.mktemp("clients")) as site:
        nodes = cluster(site, 3, 4)
        yield nodes, fill(nodes[0])
        assert not any("panicked" in node.log() or "malformed" in node.log() for node in nodes)


async def read_with_aiokafka(address: str, count: int) -> list[str]:
    settings = {"bootstrap_servers": address, "group_id": "aiokafka", "auto_offset_reset": "earliest"}
    async with AIOKafkaConsumer("default", **settings) as reader:
        records = [await reader.getone() for _ in range(count)]
    return [
        f"{one.partition}|{one.offset}|{one.timestamp}|{(one.key or b'').decode()}|"
        f"{','.join(f'{name}={value.decode()}' for name, value in one.headers)}|{one.value.decode()}"
        for one in records
    ]


@pytest.mark.parametrize("client", ["kcat", "confluent-kafka", "aiokafka", *OTHER_CLIENTS])
def test_a_client_reads_the_log_completely_and_in_order(filled: Filled, client: str) -> None:
    nodes, expected = filled
    address, count = nodes[1].kafka, len(expected)
    if client == "kcat":
        earliest = "-Xauto.offset.reset=earliest"
        lines = kcat(address, "-G", client, earliest, "-e", "-f", r"%p|%o|%T|%k|%h|%s\n", "default")
    elif client == "confluent-kafka":
        with consumer(address, client, {"enable.auto.commit": True}) as reader:
            reader.subscribe(["default"])
            lines = [line(poll(reader)) for _ in expected]
    elif client == "aiokafka":
        lines = asyncio.run(asyncio.wait_for(read_with_aiokafka(address, count), TIMEOUT))
    else:
        lines = run(*READERS[client], address, "default", client, count).splitlines()
    for read, wanted in zip(sorted(lines, key=lambda one: one[0]), expected, strict=True):
        assert read == wanted
    assert offset_of(nodes[0], client, "default") == count // 4


@pytest.mark.all_clients
def test_tools_show_topics_groups_and_lag(filled: Filled) -> None:
    nodes, _ = filled
    address, name = brokers(nodes), "__waltz.kafka.report"
    topics = run(*QUICK_JAVA, "org.apache.kafka.tools.TopicCommand", "--bootstrap-server", address, "--describe")
    assert "PartitionCount: 4" in topics
    with consumer(address, "report", {"client.id": "reporter"}) as reader:
        reader.subscribe(["default"])
        poll(reader)
        assert commit(reader, [TopicPartition("default", 0, 450)]) == "OK"
        assert ["report", "Stable"] in consumer_groups(address, "--list --state")
        rows = [row[:6] + row[-1:] for row in consumer_groups(address, "--describe --group report")]
        assert ["report", "default", "0", "450", "600", "150", "reporter"] in rows

    def listed() -> list[dict[str, object]]:
        return [one for one in nodes[0].json("consumer list") if one["name"] == name and "lag_seconds" in one]

    assert [(one["applied"], one["lag"]) for one in until(listed)] == [(449, 150)]
    assert any(f'consumer="{name}"}} 150' in request(f"{node.health}/metrics") for node in nodes)
    until(lambda: name in request(f"{nodes[0].http}/v1/cluster"))
    consumer_groups(address, "--delete-offsets --group report --topic default")
    assert offset_of(nodes[0], "report", "default") < 0
    assert set_offset(nodes[0], "report", "default", 7) == "OK"
    until(lambda: [one["applied"] for one in listed()] == [6])
    nodes[0].waltz(f"consumer remove --partition=all --name={name} --yes")
    assert offset_of(nodes[0], "report", "default") < 0


@pytest.mark.all_clients
def test_writes_are_refused_with_a_reason_and_not_retried(filled: Filled) -> None:
    nodes, _ = filled
    *explained, trim, transaction = run(*QUICK_JAVA, "Write", brokers(nodes), "default").splitlines()
    assert ["PolicyViolationException: Waltz's Kafka listener is read-only" in one for one in explained] == [True] * 5
    assert "PolicyViolation" in trim
    assert "TransactionalIdAuthorization" in transaction
    assert "Policy violation" in attempt("kcat", "-b", brokers(nodes), "-P", "-t", "default", stdin="x\n").stderr


def test_creating_a_topic_tells_whether_it_exists(filled: Filled) -> None:
    admin = AdminClient({"bootstrap.servers": brokers(filled[0])})
    created = admin.create_topics([NewTopic(name, 1, 1) for name in ("default", "new")])
    codes = [created[name].exception(TIMEOUT).args[0].code() for name in ("default", "new")]
    assert codes == [KafkaError.TOPIC_ALREADY_EXISTS, KafkaError.POLICY_VIOLATION]


def test_fields_become_headers_and_the_listener_can_be_configured(site: Site) -> None:
    [node] = cluster(site, 1, 1, "--kafka-key-label=order")
    first = {"partition": 0, "data": "a", "header": 7, "labels": {"order": "17", "waltz.event": "forged"}}
    node.post([first, {"partition": 0, "data": "", "event": "paid"}], atomic=True)
    node.waltz("append --partition=0 --append-lock=user=ada --tags --data=c")
    assert kcat(node.kafka, "-C", "-t", "default", "-e", "-f", r"%K %k|%h|%S\n") == [
        "2 17|order=17,waltz.label.waltz.event=forged,waltz.group=0-1,waltz.header=7|1",
        "-1 |waltz.event=paid,waltz.group=0-1|0",
        "-1 |waltz.tag=user=ada|1",
    ]
    mapped = f"127.0.0.1:{site.port()}"
    Node(site, 2, f"--coordinator={node.listen}", f"--kafka-advertise={mapped}")
    until(lambda: {"id": 2, "name": mapped} in json.loads(kcat(node.kafka, "-L", "-J")[0])["brokers"])


def test_one_consumer_reads_and_commits_many_partitions_of_two_shards(site: Site) -> None:
    [node] = cluster(site, 1, 100, "--shards=2")
    used = range(0, 100, 9)
    for number in used:
        node.waltz(f"append --partition={number} --data={number}")
    with consumer(node.kafka, "g" * 255) as reader:
        reader.subscribe(["default"])
        assert sorted(int(poll(reader).value()) for _ in used) == list(used)
        assert commit(reader, [TopicPartition("default", number, 1, "m" * 99) for number in range(100)]) == "OK"
        assert {(one.offset, one.metadata) for one in reader.committed(reader.assignment(), TIMEOUT)} == {(1, "m" * 99)}
