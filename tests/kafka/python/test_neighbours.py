"""The clients of one token can't use up what other tokens need, and unused groups can expire."""

import json
import re
import select
from pathlib import Path

from clients import commit, consumer, kcat, offset_of, poll, set_offset
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from raw import array, committed, connect, fetch, fetch_request, framed, join, log_in, string, sync
from servers import TIMEOUT, WALTZ, Node, Site, cluster, is_whole, request, run, until

GROUP_MAX_SIZE_REACHED = 81


def with_tokens(site: Site, *flags: str, open_files: int | None = None) -> tuple[Node, str, str]:
    """Starts a node with the logs `noisy` and `orders`. Returns it with a reader's token for each."""
    noisy, orders = (json.loads(run(WALTZ, "token", "reader", f"--log={log}", "--json")) for log in ("noisy", "orders"))
    admin = json.loads(run(WALTZ, "token", "admin", "--json"))
    (site.path / "tokens").write_text("\n".join(made["line"] for made in (noisy, orders, admin)))
    (site.path / "admin").write_text(admin["token"])
    node = Node(site, 1, "--partitions=1", "--tokens=tokens", *flags, open_files=open_files)
    node.login = f"--token-file={site.path}/admin"
    for log in ("noisy", "orders"):
        node.waltz(f"admin log create {log} --partitions=1")
    node.append("orders", "a b")
    return node, noisy["token"], orders["token"]


def login(token: str) -> dict[str, str]:
    sasl = {"sasl.mechanism": "PLAIN", "sasl.username": "waltz", "sasl.password": token}
    return {"security.protocol": "SASL_PLAINTEXT"} | sasl


def metric(node: Node, name: str) -> float:
    [value] = re.findall(rf"^{name} (.*)$", request(f"{node.health}/metrics"), re.MULTILINE)
    return float(value)


def peak_memory(node: Node) -> int:
    """Returns the largest resident size that the node's process has had, in MiB."""
    [kilobytes] = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())
    return int(kilobytes) >> 10


def test_the_members_of_one_token_leave_memory_for_others(site: Site) -> None:
    node, noisy, orders = with_tokens(site)
    groups = map(str, range(1000))
    with connect(node, noisy) as connection:
        for padding in (1 << 20, 32 << 10, 0):
            errors = (join(connection, group, "noisy", padding)[0] for group in groups)
            assert next(filter(None, errors)) == GROUP_MAX_SIZE_REACHED
    with connect(node, orders) as connection:
        assert join(connection, "report", "orders", 1 << 20)[0] == 0
    assert "the groups that read noisy with its token have used their share" in node.log()


def test_tokens_for_different_logs_have_separate_groups_of_one_name(site: Site) -> None:
    node, noisy, orders = with_tokens(site)
    admin = (site.path / "admin").read_text()

    def members(token: str) -> int:
        tool = AdminClient({"bootstrap.servers": node.kafka} | login(token))
        return len(tool.describe_consumer_groups(["report"])["report"].result().members)

    with connect(node, noisy) as first, consumer(node.kafka, "report", login(orders)) as reader:
        error, member = join(first, "report", "noisy")
        assert (error, sync(first, "report", member)) == (0, 0)
        reader.subscribe(["orders"])
        assert poll(reader).value() == b"a"
        assert commit(reader, [TopicPartition("orders", 0, 1)]) == "OK"
        assert sync(first, "report", member) == 0
        assert [members(token) for token in (noisy, orders, admin)] == [1, 1, 2]
        # Another token for the same log is in the same group, so it can't move the offsets under the member.
        assert set_offset(node, "report", "orders", 0, login(admin)) == "UNKNOWN_MEMBER_ID"
        with consumer(node.kafka, "report", login(admin)) as second:
            assignments = []
            second.subscribe(["orders"], on_assign=lambda _, partitions: assignments.append(partitions))
            until(lambda: [one.consume(1, 0.1) for one in (reader, second)] and assignments)
            until(lambda: [one.consume(1, 0.1) for one in (reader, second)] and members(orders) == 2)
        assert sync(first, "report", member) == 0


def test_neither_one_token_nor_silent_clients_use_up_the_connections(site: Site) -> None:
    node, noisy, orders = with_tokens(site, open_files=1024)
    for _ in range(1024 // 16):
        site.enter_context(connect(node, noisy))
    with connect(node) as refused:
        assert log_in(refused, noisy) == b""
    until(lambda: "its token has used its share of the listener's connections" in node.log())
    silent = [site.enter_context(connect(node)) for _ in range(40)]
    with connect(node, orders) as connection:
        assert fetch(connection, "orders", [0])[::2] == (0, 2)
    assert silent[0].recv(1) == b""
    until(lambda: "it has not authenticated, and other clients need its place" in node.log())


def test_unread_responses_count_towards_the_memory_of_their_token(site: Site) -> None:
    (site.path / "small.toml").write_text('[kafka]\nread_memory = "32M"\n')
    node, noisy, orders = with_tokens(site, "--config=small.toml")
    node.append("noisy", " ".join(["x" * 1000] * 10_000))
    fetch_all = fetch_request("noisy", [0], min_bytes=8 << 20, max_bytes=8 << 20)
    # Every stable group is described with the subscriptions of its members.
    names = [f"large-{number}" for number in range(4)]
    with connect(node, noisy) as connection:
        for name in names:
            assert sync(connection, name, join(connection, name, "noisy", 1900 << 10)[1]) == 0
    describe = framed(15, 0, array([string(name) for name in names]))
    before = peak_memory(node)
    for frame in [fetch_all] * 60 + [describe] * 60:
        connection = site.enter_context(connect(node, noisy))
        connection.sendall(frame)
        assert select.select([connection], [], [], TIMEOUT)[0]
    assert peak_memory(node) - before < 100
    assert "have not read their responses" in node.log()
    with connect(node, orders) as connection:
        assert fetch(connection, "orders", [0])[::2] == (0, 2)


def test_reading_offsets_and_joining_write_nothing(site: Site) -> None:
    [node] = cluster(site, 1, 1)
    assert set_offset(node, "old", "default", 7) == "OK"
    before = metric(node, "waltz_journal_batch_entries_sum")
    with connect(node) as connection:
        assert committed(connection, "old", "default", repeats=1000) == [(7, 0)]
        for group in map(str, range(100)):
            assert sync(connection, group, join(connection, group, "default")[1]) == 0
            assert committed(connection, group, "default") == [(-1, 0)]
    # An idle node writes a few entries, too.
    assert metric(node, "waltz_journal_batch_entries_sum") - before < 20


def test_a_full_share_of_offsets_refuses_only_new_commits(site: Site) -> None:
    [node] = cluster(site, 1, 50)
    node.waltz("admin log create orders --partitions=1")
    node.append("orders", "a b")
    groups = map(str, range(1000))

    def store(group: str, size: int) -> str:
        with consumer(node.kafka, group) as reader:
            return commit(reader, [TopicPartition("orders", 0, 1, "m" * size)])

    assert set_offset(node, "first", "orders", 0) == "OK"
    for size in (2000, 0):
        assert next(filter("OK".__ne__, (store(group, size) for group in groups))) == "INVALID_COMMIT_OFFSET_SIZE"
    with consumer(node.kafka, "n" * 255) as reader:
        reader.subscribe(["orders"])
        assert poll(reader).value() == b"a"
    assert set_offset(node, "first", "orders", 2) == "OK"
    assert metric(node, "waltz_kafka_refused_commits_total") == 2


def test_offsets_expire_unless_their_group_has_members_or_a_hold(site: Site) -> None:
    node = Node(site, 1, "--partitions=1", "--kafka-offsets-retention=2s")
    until(lambda: is_whole(node))
    node.append("default", "a b")
    node.waltz("consumer hold --group=held")

    def stored() -> list[str]:
        names = (one["name"] for one in node.json("consumer list"))
        return [name.removeprefix("__waltz.kafka.") for name in names if name.startswith("__waltz.kafka.")]

    with consumer(node.kafka, "idle") as idle:
        idle.subscribe(["default"])
        poll(idle)
        assert commit(idle, [TopicPartition("default", 0, 1)]) == "OK"
        assert [set_offset(node, group, "default", 1) for group in ("held", "unused")] == ["OK"] * 2
        until(lambda: "unused" not in stored())
        assert stored() == ["held", "idle"]
        assert commit(idle, [TopicPartition("default", 0, 2)]) == "OK"
    until(lambda: stored() == ["held"])
    assert offset_of(node, "held", "default") == 1
    assert kcat(node.kafka, "-G", "idle", "-Xauto.offset.reset=earliest", "-e", "default") == ["a", "b"]
