"""Consumers don't get the bookkeeping of workers, and their lag still reaches zero."""

import json
from collections.abc import Iterator

import pytest
from clients import READERS, consumer, kcat, offset_of, poll
from confluent_kafka import TopicPartition
from servers import Node, Site, cluster, request, run, until

# The log begins and ends with bookkeeping.
EVENTS = [
    *("waltz-jobs", "ordered", "waltz-checkpoint", "waltz-jobs", "waltz-timer", "charged"),
    *("waltz-erased", "waltz-message", "waltz-jobs", "waltz-checkpoint"),
]
SHOWN = {
    "reports": [1, 4, 5, 6, 7],
    "waltz.skip-workers": [1, 5, 6],
    "flink-waltz.application-only-0": [1, 5],
    "waltz.skip-nothing": list(range(len(EVENTS))),
}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Site(tmp_path_factory.mktemp("bookkeeping")) as site:
        [node] = cluster(site, 1, 1)
        node.post([{"partition": 0, "event": event, "data": str(id)} for id, event in enumerate(EVENTS)], atomic=True)
        yield node


@pytest.mark.parametrize("client_id", SHOWN)
def test_the_client_id_chooses_the_records_and_the_group_commits_the_end(node: Node, client_id: str) -> None:
    settings = [f"-Xclient.id={client_id}", "-Xauto.offset.reset=earliest", "-Xcheck.crcs=true"]
    lines = kcat(node.kafka, "-G", client_id, *settings, "-e", "-f", r"%o %s\n", "default")
    assert lines == [f"{id} {id}" for id in SHOWN[client_id]]
    assert offset_of(node, client_id, "default") == len(EVENTS)


@pytest.mark.parametrize("start", range(len(EVENTS)))
def test_a_read_may_begin_at_any_offset_and_with_one_record_per_fetch(node: Node, start: int) -> None:
    small = "-Xfetch.message.max.bytes=1"
    lines = kcat(node.kafka, "-C", "-t", "default", "-o", start, small, "-e", "-f", r"%o\n")
    assert lines == [str(id) for id in SHOWN["reports"] if id >= start]


@pytest.mark.all_clients
@pytest.mark.parametrize("client", READERS)
def test_other_clients_read_past_the_gaps(node: Node, client: str) -> None:
    lines = run(*READERS[client], node.kafka, "default", client, len(SHOWN["reports"])).splitlines()
    assert [int(line.split("|")[1]) for line in lines] == SHOWN["reports"]


@pytest.mark.parametrize("isolation", ["read_committed", "read_uncommitted"])
def test_a_json_consumer_keeps_up_with_a_log_that_has_a_worker(site: Site, isolation: str) -> None:
    [node] = cluster(site, 1, 1)
    take = f"{node.http}/v1/workers/w/take?event=ordered&start=beginning"
    settings = {"enable.auto.commit": True, "auto.commit.interval.ms": 100, "isolation.level": isolation}
    with consumer(node.kafka, "reports", settings) as reader:
        reader.subscribe(["default"])
        for order in range(3):
            node.post([{"partition": 0, "event": "ordered", "data": json.dumps({"order": order})}])
            assert json.loads(poll(reader).value()) == {"order": order}
            taken = until(lambda: json.loads(request(take, b""))["jobs"])
            request(f"{node.http}/v1/jobs/complete?receipt={taken[0]['receipt']}", b"")

        def has_no_lag() -> bool:
            assert reader.consume(1, 0.1) == []
            last = node.json("feed --partition=0")[-1]
            assert last["event"] in ("waltz-jobs", "waltz-checkpoint")
            return reader.committed([TopicPartition("default", 0)])[0].offset == last["id"] + 1

        until(has_no_lag)
