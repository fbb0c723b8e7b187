"""Tests `waltz.testing`."""

import re
from datetime import datetime, timezone
from pathlib import Path

import waltz
from waltz.testing import transaction


def test_a_transaction_can_be_constructed():
    lock, time = waltz.Lock("account", 7), datetime(2024, 2, 29, tzinfo=timezone.utc)
    made = transaction(
        "25", partition=2, id=9, event="paid", header=1, labels={"a": "b"}, write_locks=[lock], time=time
    )
    assert isinstance(made, waltz.Transaction)
    assert (made.data, made.partition, made.id, made.event, made.header) == (b"25", 2, 9, "paid", 1)
    assert (made.labels, made.locks, made.time, made.computed_at) == ({"a": "b"}, [("write", lock.id)], time, 8)


def test_the_version_is_that_of_the_build():
    manifest = (Path(__file__).parents[2] / "Cargo.toml").read_text()
    assert waltz.__version__ == re.search(r'^version = "(.*)"', manifest, re.MULTILINE)[1]
