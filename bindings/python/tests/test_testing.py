"""Tests `waltz.testing`."""

import re
from datetime import UTC, datetime
from pathlib import Path

import pytest

import waltz
from waltz.testing import appended, decision, job, transaction


def test_a_transaction_can_be_constructed():
    lock, time = waltz.Lock("account", 7), datetime(2024, 2, 29, tzinfo=UTC)
    made = transaction(
        "25", partition=2, id=9, event="paid", header=1, labels={"a": "b"}, write_locks=[lock], time=time
    )
    assert isinstance(made, waltz.Transaction)
    assert (made.data, made.partition, made.id, made.event, made.header) == (b"25", 2, 9, "paid", 1)
    assert (made.labels, made.locks, made.time, made.computed_at) == ({"a": "b"}, [("write", lock.id)], time, 8)


def test_a_constructed_decision_shows_what_it_appended():
    made, lock = decision(partition=2, mark=7), waltz.Lock("account", 7)
    assert (made.partition, made.mark, appended(made)) == (2, 7, [])
    fields = {"event": "paid", "header": 1, "labels": {"a": "b"}, "write_locks": [lock], "tags": [waltz.Lock("t", 1)]}
    made.append("25", **fields)
    assert appended(made) == [waltz.Draft("25", **fields)]


def test_a_decision_runs_without_a_client():
    def reserve(decision):
        decision.append("Ada", event="reserved")

    made = decision()
    reserve(made)
    assert appended(made) == [waltz.Draft("Ada", event="reserved")]


def test_a_constructed_job_shows_its_group():
    made = job('{"cents": 25}', key="ada", attempt=3)
    assert isinstance(made, waltz.Job)
    assert (made.json(), made.key, made.attempt) == ({"cents": 25}, "ada", 3)
    group = [
        waltz.Timer("expire", "a").after(60),
        waltz.message("credit", 1, "bo", "25"),
        waltz.Draft("", event="sent"),
    ]
    made.once("transfer-17")
    made.append_group(group)
    assert appended(made) == group
    assert job(transaction(partition=3, id=9)).partition == 3


def test_a_real_decision_cannot_be_inspected(client):
    with pytest.raises(TypeError, match="takes the result of"):
        client.submit(0, appended)


def test_the_version_is_that_of_the_build():
    manifest = (Path(__file__).parents[2] / "Cargo.toml").read_text()
    assert waltz.__version__ == re.search(r'^version = "(.*)"', manifest, re.MULTILINE)[1]
