"""A reader that gets no error has missed no record."""

import asyncio
from string import ascii_lowercase

import pytest
from aiokafka import AIOKafkaConsumer, TopicPartition
from aiokafka.errors import KafkaError
from clients import GO_CLIENTS, READERS, consumer, kcat, millis, poll, set_offset
from raw import committed, connect, fetch
from servers import TIMEOUT, Node, Site, cluster, is_whole, kill, run, until

OFFSET_OUT_OF_RANGE = 1
COORDINATOR_LOAD_IN_PROGRESS = 14


def numbers(count: int) -> str:
    return " ".join(map(str, range(count)))


def test_an_outage_is_not_taken_for_a_missing_offset(site: Site) -> None:
    broker = Node(site, 1, "--partitions=1", "--replicas=3")
    others = [Node(site, number, f"--coordinator={broker.listen}", is_broker=False) for number in (2, 3)]
    until(lambda: is_whole(broker))
    broker.append("default", numbers(100))
    assert set_offset(broker, "report", "default", 40) == "OK"

    async def start_during_outage() -> tuple[int, list[tuple[int, int]]]:
        async with AIOKafkaConsumer(bootstrap_servers=broker.kafka, group_id="report") as reader:
            for node in others:
                kill(node.process)
            reader.assign([TopicPartition("default", 0)])
            position = asyncio.create_task(reader.position(TopicPartition("default", 0)))
            await asyncio.to_thread(until, lambda: "has to wait for the cluster metadata" in broker.log())
            with connect(broker) as connection:
                listed = await asyncio.to_thread(committed, connection, "report", "default")
            for node in others:
                await asyncio.to_thread(node.start)
            return await asyncio.wait_for(position, TIMEOUT), listed

    assert asyncio.run(start_during_outage()) == (40, [(-1, COORDINATOR_LOAD_IN_PROGRESS)])


def test_a_member_is_expelled_when_its_log_is_replaced(site: Site) -> None:
    [node] = cluster(site, 1, 1)

    def create(records: int) -> None:
        node.waltz("admin log create orders --partitions=1")
        node.append("orders", numbers(records))

    async def read_both_logs() -> None:
        settings = {"group_id": "report", "auto_offset_reset": "earliest", "enable_auto_commit": False}
        member = AIOKafkaConsumer("orders", bootstrap_servers=node.kafka, heartbeat_interval_ms=100, **settings)
        async with member:
            assert [(await member.getone()).offset for _ in range(100)] == list(range(100))
            await member.commit()
            # The event loop is blocked meanwhile, so the member never sees that the topic was missing.
            node.waltz("admin log delete orders --yes")
            create(150)
            async for _ in member:
                pass

    create(100)
    with pytest.raises(KafkaError, match="PolicyViolation"):
        asyncio.run(asyncio.wait_for(read_both_logs(), TIMEOUT))


def with_gaps(site: Site) -> tuple[Node, list[str]]:
    """Starts a node that has only the records `bcef` in its archive and `yz` in its log. Returns all commit times."""
    (site.path / "archive").mkdir()
    archive = f"--archive={site.path}/archive"
    [node] = cluster(site, 1, 1, archive)
    for values in ("a", "b", "c", "d", "e", "f", " ".join(ascii_lowercase[6:])):
        node.append("default", values)
    times = [one["time"] for one in node.json("feed --partition=0")]
    kept = f"{archive} --accept-gap"
    for trim in ("--to=0", f"--to=2 {kept}", "--to=3", f"--to=5 {kept}", "--to=23"):
        node.waltz(f"admin partition trim --partition=0 --yes --force {trim}")
        # A node serves trimmed records for as long as they are in its cache.
        node.process.terminate()
        node.process.wait()
        node.start()
    return node, times


def test_gaps_in_the_archive_hide_no_record_and_move_only_the_reader_that_has_met_them(site: Site) -> None:
    node, times = with_gaps(site)

    def read(start: str) -> str:
        return "".join(kcat(node.kafka, "-C", "-t", "default", "-o", start, "-e", "-Xauto.offset.reset=earliest"))

    with consumer(node.kafka, "other") as other:
        other.subscribe(["default"])
        assert b"".join(poll(other).value() for _ in range(6)) == b"bcefyz"
        assert [read("beginning"), read("beginning")] == ["bcefyz"] * 2
        assert [read(f"s@{millis(time)}") for time in times[2:6]] == ["cefyz", "efyz", "efyz", "fyz"]
    assert "has offset 3 of default/0, and the next record has offset 4" in node.log()
    with connect(node) as connection:
        assert [fetch(connection, "default", [3])[0] for _ in range(3)] == [OFFSET_OUT_OF_RANGE] * 3
    firsts = [node.json(f"feed --partition=0 --since={time} --count=1")[0]["id"] for time in times[:6]]
    assert firsts == [1, 1, 2, 4, 4, 5]


@pytest.mark.all_clients
def test_clients_that_reset_to_the_earliest_offset_get_past_gaps(site: Site) -> None:
    node, _ = with_gaps(site)
    # kafka-go opens a new connection after each error, so it stays at the gap.
    for name in sorted(READERS.keys() - {"kafka-go"}):
        reader = site.spawn(name, *READERS[name], node.kafka, "default", name, 100)

        def values(name: str = name) -> list[str]:
            return [line.split("|")[-1] for line in site.lines(f"{name}.out")]

        until(lambda reader=reader: "z" in values() or reader.poll() is not None)
        assert "".join(dict.fromkeys(values())) == "bcefyz", (name, site.lines(f"{name}.err"))
        kill(reader)


@pytest.mark.parametrize("limits", [{"min_bytes": 0}, {"max_wait": 0}])
def test_a_fetch_that_may_not_wait_gets_the_stored_records(site: Site, limits: dict[str, int]) -> None:
    [node] = cluster(site, 1, 1)
    node.append("default", f"a {'b' * 1000} {'c' * 1000}")
    with connect(node) as connection:
        answers = [fetch(connection, "default", [offset], **limits) for offset in (2, 1, 3, 4)]
    found = [(error, size // 1000, end) for error, size, end in answers]
    assert found == [(0, 1, 3), (0, 2, 3), (0, 0, 3), (1, 0, -1)]


@pytest.mark.all_clients
def test_one_fetch_of_kafka_go_gets_the_stored_records(site: Site) -> None:
    [node] = cluster(site, 1, 1)
    node.append("default", "a b c")
    assert run(GO_CLIENTS, "kafka-go", "fetch", node.kafka, "default", 1).split() == ["1", "2"]
