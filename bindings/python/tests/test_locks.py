"""Tests that a decision's locks and conditions are never dropped silently."""

from uuid import UUID

import pytest

import waltz
from waltz import Lock, Match

ACCOUNT, LIMIT = Lock("account", 7), Lock("limit", 7)


@pytest.mark.parametrize(
    ("arguments", "kind"),
    [
        ({"unless": []}, ValueError),
        ({"unless": ()}, ValueError),
        ({"unless": set()}, ValueError),
        ({"unless": ACCOUNT}, ValueError),
        ({"unless": ""}, ValueError),
        ({"unless": Match("sold")}, ValueError),
        ({"unless": Match(locks=ACCOUNT)}, ValueError),
        ({"write_locks": ACCOUNT}, ValueError),
        ({"write_locks": ""}, ValueError),
        ({"write_locks": False}, ValueError),
        ({"write_locks": {"account": 7}}, ValueError),
        ({"write_locks": [("account", 7, 8)]}, ValueError),
        ({"write_locks": [Lock("account", None)]}, ValueError),
        ({"write_locks": [Lock("account", 7.0)]}, TypeError),
        ({"data": True}, ValueError),
        ({"data": None}, ValueError),
        ({"data": {}}, ValueError),
        ({"data": UUID(int=1)}, TypeError),
    ],
    ids=repr,
)
def test_wrong_locks_conditions_and_data_append_nothing(client, arguments, kind):
    arguments = {"data": "x", **arguments}
    with pytest.raises(kind):
        client.append(0, at=waltz.NOTHING, **arguments)
    with pytest.raises(kind):
        client.submit(0, lambda decision: decision.append(**arguments))
    assert client.append(0, "right") == 0


ITERATORS = [lambda: (lock for lock in [ACCOUNT]), lambda: map(Lock, ["account"], [7], strict=True)]


@pytest.mark.parametrize("iterator", ITERATORS, ids=["generator", "map"])
def test_a_retry_with_consumed_locks_is_refused(client, iterator):
    client.append(0, "open", append_locks=[ACCOUNT])
    locks = iterator()
    with pytest.raises(waltz.Conflict):
        client.append(0, "late", write_locks=locks, at=waltz.NOTHING)
    with pytest.raises(ValueError, match="consumed before"):
        client.append(0, "late", write_locks=locks, at=waltz.NOTHING)


@pytest.mark.parametrize("iterator", ITERATORS, ids=["generator", "map"])
def test_a_second_execution_with_consumed_locks_is_refused(cluster, client, iterator):
    client.append(0, "open")
    cluster.fail_locks(1)
    locks = iterator()
    with pytest.raises(ValueError, match="consumed before"):
        client.submit(0, lambda decision: decision.append("x", write_locks=locks))
    assert client.end_of(0) == 0


@pytest.mark.parametrize("kind", ["write_locks", "read_locks"])
def test_a_checked_lock_is_refused_without_a_mark(client, kind):
    with pytest.raises(waltz.Refused, match="requires `at`"):
        client.append(0, "sold", **{kind: [ACCOUNT]})
    assert client.end_of(0) == waltz.NOTHING


def test_a_new_iterator_may_be_empty(client):
    assert client.append(0, "x", write_locks=(lock for lock in []), read_locks=map(Lock, [], [], strict=True)) == 0


def test_a_decision_keeps_its_locks_when_it_changes_their_lists(client):
    def decide(decision):
        cleared, extended, rows = [ACCOUNT], [], [8]
        lazy = (Lock("account", row) for row in rows)
        decision.append("x", write_locks=cleared, read_locks=extended, append_locks=lazy)
        cleared.clear()
        extended.append(LIMIT)
        rows.clear()

    locks = client.fetch(0, client.submit(0, decide).id).locks
    assert sorted(locks) == [("append", Lock("account", 8).id), ("read", LIMIT.id), ("write", ACCOUNT.id)]


def test_a_decision_that_has_ended_refuses_further_calls(client):
    decision = client.submit(0, lambda decision: decision).value
    with pytest.raises(ValueError, match="has ended"):
        decision.append("too late")
    with pytest.raises(ValueError, match="has ended"):
        decision.computed_at(0)


def test_a_bool_is_not_a_mark(client):
    client.append(0, "open", append_locks=[ACCOUNT])
    for call in [
        lambda: client.append(0, "x", write_locks=[ACCOUNT], at=False),
        lambda: client.feed(0, after=False),
        lambda: client.history(0, Match(), after=False),
        lambda: client.advance_consumer("audit", {0: False}),
    ]:
        with pytest.raises(TypeError, match="a mark is"):
            call()


def test_a_uuid_is_the_same_key_as_its_text(client):
    text = "123e4567-e89b-12d3-a456-426614174000"
    key = UUID(text.upper())
    assert (Lock("order", key).id, waltz.partition_of(key, 1000)) == (
        Lock("order", text).id,
        waltz.partition_of(text, 1000),
    )
    client.append(0, "x", append_locks=[Lock("order", key)])
    with pytest.raises(waltz.Conflict):
        client.append(0, "y", write_locks=[Lock("order", text)], at=waltz.NOTHING)


@pytest.mark.parametrize(("first", "second"), [(7, "7"), ("7", 7), (-7, "-7"), ("-7", -7)])
def test_a_number_and_its_text_conflict(client, first, second):
    client.append(0, "x", write_locks=[Lock("account", first)], at=waltz.NOTHING)
    with pytest.raises(waltz.Conflict):
        client.append(0, "y", write_locks=[Lock("account", second)], at=waltz.NOTHING)


@pytest.mark.long
def test_a_key_is_created_once_at_any_length_of_the_log(client):
    client.append(0, "x", write_locks=[ACCOUNT], at=waltz.NOTHING)
    for _ in range(40):
        for append in [client.append_nowait(0, "") for _ in range(1000)]:
            append.result()
    client.append(0, "y", write_locks=[LIMIT], at=waltz.NOTHING)
    with pytest.raises(waltz.Conflict):
        client.append(0, "z", write_locks=[ACCOUNT], at=waltz.NOTHING)
