"""Forks, restores, replaced logs, retention and the archive, as Kafka's clients see them."""

import pytest
from clients import consumer, consumer_groups, kcat, millis, offset_of, poll, set_offset
from confluent_kafka import KafkaError, TopicPartition
from raw import connect, fetch
from servers import QUICK_JAVA, WALTZ, Node, Site, attempt, brokers, cluster, is_whole, kill, until


def follows(site: Site, expected: str) -> None:
    until(lambda: len(" ".join(site.lines("follow.out"))) >= len(expected))
    assert " ".join(site.lines("follow.out")) == expected


@pytest.mark.all_clients
def test_a_fork_truncates_readers_and_refuses_groups_beyond_it(site: Site) -> None:
    first, second, third = nodes = cluster(site, 3, 1)
    site.spawn("follow", *QUICK_JAVA, "Follow", brokers(nodes), "default")
    first.append("default", "a b c")
    # The survivor must know that these are committed, and must have the offsets.
    until(lambda: all(one["low_water"] == 2 for one in first.json("status")[0]["partitions"][0]["replicas"]))
    assert [set_offset(first, "before", "default", 3), set_offset(first, "beyond", "default", 5)] == ["OK"] * 2
    kill(second.process)
    assert set_offset(third, "flush", "default", 0) == "OK"
    second.start()
    until(lambda: is_whole(first))
    kill(third.process)
    first.append("default", "lost lost")
    follows(site, "a b c lost lost")
    reader = site.enter_context(consumer(brokers(nodes), "alone", {"auto.offset.reset": "error"}))
    reader.assign([TopicPartition("default", 0, 0)])
    assert [poll(reader).offset() for _ in range(5)] == list(range(5))
    kill(first.process)
    kill(second.process)
    third.start()
    third.waltz("recover --apply --lost=1,2 --yes")
    third.append("default", "d e f")
    follows(site, "a b c lost lost truncated at 3 d e f")
    assert [offset_of(third, group, "default") for group in ("before", "beyond")] == [3, "POLICY_VIOLATION"]
    assert "truncation" in poll(reader).error().str()
    reset = "consumer set --partition=0 --name=__waltz.kafka.beyond --applied=2"
    assert "of another log" in attempt(WALTZ, *reset.split(), f"--server={third.listen}").stderr
    third.waltz(f"{reset} --back")
    assert kcat(third.kafka, "-G", "beyond", "-e", "default") == list("def")


@pytest.mark.all_clients
def test_a_new_log_under_an_old_name_is_not_taken_for_the_old_one(site: Site) -> None:
    [node] = cluster(site, 1, 1)
    node.waltz("admin log create orders --partitions=1")
    node.append("orders", "a b")
    node.waltz("admin log create next --partitions=1")
    node.append("next", "x y z")
    site.spawn("follow", *QUICK_JAVA, "Follow", node.kafka, "orders")
    follows(site, "a b")
    assert set_offset(node, "report", "orders", 2) == "OK"
    with connect(node) as without_epochs:
        assert fetch(without_epochs, "orders", [1])[0] == 0
        node.waltz("admin log delete orders --yes")
        node.waltz("admin log alter next --rename=orders")
        errors = (fetch(without_epochs, "orders", [2])[0] for _ in range(5))
        assert (
            next(one for one in errors if one != KafkaError.NOT_LEADER_FOR_PARTITION) == KafkaError.OFFSET_OUT_OF_RANGE
        )
    follows(site, "a b truncated at 0 x y z")
    refused = attempt(*QUICK_JAVA, "Read", node.kafka, "orders", "report", 1)
    assert (refused.stdout, "policy" in refused.stderr) == ("", True)
    assert "--reset-offsets" in node.log()
    consumer_groups(node.kafka, "--reset-offsets --group report --topic orders --to-earliest --execute")
    assert kcat(node.kafka, "-G", "report", "-e", "orders") == ["x", "y", "z"]


@pytest.mark.all_clients
def test_reads_go_on_into_the_archive_and_through_restores(site: Site) -> None:
    archive = site.path / "archive"
    archive.mkdir()
    [node] = cluster(site, 1, 1, f"--archive={archive}", "--archive-keep=all", "--archive-lag=200ms")
    node.waltz("admin log create orders --partitions=1")
    for values in ("a b", "c d", "e"):
        node.append("orders", values)
    time = millis(node.json("feed --log=orders --partition=0")[2]["time"])
    until(lambda: [one["applied"] for one in node.json("consumer list --log=orders")] == [4])
    node.waltz("admin partition trim --log=orders --partition=0 --to=3 --yes")
    assert kcat(node.kafka, "-C", "-t", "orders", "-e") == list("abcde")
    assert kcat(node.kafka, "-C", "-t", "orders", "-e", "-o", f"s@{time}") == list("cde")

    site.spawn("follow", *QUICK_JAVA, "Follow", node.kafka, "orders")
    follows(site, "a b c d e")
    assert set_offset(node, "report", "orders", 4) == "OK"
    node.waltz("admin log delete orders --yes")
    node.waltz(f"restore {archive} --log=orders")
    node.append("orders", "f")
    follows(site, "a b c d e f")
    assert offset_of(node, "report", "orders") == 4

    node.waltz("consumer hold --log=orders --group=report")
    assert {one["applied"] for one in node.json("consumer list --log=orders") if "report" in one["name"]} == {3}
    assert set_offset(node, "unheld", "orders", 5) == "OK"
    node.waltz(f"backup create --to={site.path}/backup")
    restored = Node(site, 2, "--partitions=1", "--cluster=restored")
    restored.waltz(f"restore {site.path}/backup")
    assert kcat(restored.kafka, "-G", "report", "-e", "orders") == ["e", "f"]
    assert offset_of(restored, "unheld", "orders") == 5


def test_a_group_holds_back_retention_only_if_an_operator_says_so(site: Site) -> None:
    [node] = cluster(site, 1, 1)
    node.waltz("admin log create orders --partitions=1 --retain-age=1s")
    node.waltz("consumer hold --log=orders --group=held")
    node.append("orders", "a b c d e f")
    assert [set_offset(node, "free", "orders", 1), set_offset(node, "held", "orders", 3)] == ["OK"] * 2
    until(lambda: kcat(node.kafka, "-C", "-t", "orders", "-e") == list("def"))
    assert set_offset(node, "held", "orders", 5) == "OK"
    until(lambda: kcat(node.kafka, "-C", "-t", "orders", "-e") == ["f"])
    with consumer(node.kafka, "free", {"auto.offset.reset": "error"}) as reader:
        reader.subscribe(["orders"])
        assert "out of range" in poll(reader).error().str()
    node.waltz("admin log alter orders --rename=sales")
    assert offset_of(node, "held", "sales") == 5
