"""The oracle accepts a correct history, and refuses each way of spoiling it. These tests need only SQLite."""

import sqlite3
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

import waltz

from . import engines
from .case import COMMON, Call, Case, Instance, Operation, Read, Step, Table
from .events import Event
from .history import Application, Entry, Fault, History, Outcome
from .oracle import judge
from .rows import Row, key_of

Judge = Callable[[History], None]

# Two partitions get or create the same row, while a third call reads it, and a fourth has a bad value.
CASE = Case(
    dialect="sqlite",
    tables=(Table(key="default"),),
    operations=(Operation(steps=(Step("get_or_create", scope="common"),)), Operation(reads=(Read(scope="common"),))),
    instances=(Instance(has_trials=True),),
    schedule=(Call(partition=0), Call(partition=1), Call(operation=1), Call(flaw="long")),
    partitions=2,
)


def row_of(number: int, key: str = "a") -> Row:
    """The row that a call creates."""
    tag = 100 + 10 * number
    return Row(tag, COMMON, 0, 1 + number, f"call {number}", None, key_of(0, tag, key), None, None)


def entry_of(number: int) -> Entry:
    return Entry(0, datetime.now(UTC), Event(number, operation=0, partition=number, slot=0, amount=1 + number))


@pytest.fixture
def history() -> History:
    """Call 1 has created the row. The times suggest the other order, so the search has to go back."""
    appended = Outcome(began=0, decided=1, ended=9, readings=(), id=0, is_applied=True)
    return History(
        outcomes={
            0: replace(appended, applications=[Application(2, 3, ((row_of(1),),))]),
            1: replace(appended, applications=[Application(2, 4, ((),))]),
            2: Outcome(began=0, decided=5, ended=9, readings=((row_of(1),),)),
            3: Outcome(began=0, ended=9, readings=(), applications=[Application(6)], error=sqlite3.IntegrityError()),
        },
        logs=[[entry_of(0)], [entry_of(1)]],
        tables=((row_of(1),),),
    )


@pytest.fixture
def check(tmp_path: Path) -> Judge:
    return lambda history: judge(CASE, history, engines.start("sqlite", tmp_path))


def test_a_serial_history_passes_until_a_value_is_wrong(history: History, check: Judge) -> None:
    check(history)
    history.tables = ((row_of(1)._replace(amount=None),),)
    with pytest.raises(Fault, match=r"no serial order.* t0 ends with"):
        check(history)


def test_two_partitions_cannot_both_create_the_row(history: History, check: Judge) -> None:
    history.outcomes[0].applications = [Application(2, 3, ((),))]
    history.tables = ((row_of(0, key="b"), row_of(1)),)
    with pytest.raises(Fault, match="no serial order"):
        check(history)


def test_an_answer_needs_a_state_of_the_same_order(history: History, check: Judge) -> None:
    history.outcomes[2].readings = ((row_of(0),),)
    with pytest.raises(Fault, match=r"no serial order.* call 2 has read"):
        check(history)


def test_only_a_simultaneous_call_may_miss_a_row(history: History, check: Judge) -> None:
    history.outcomes[2].readings = ((),)
    check(history)
    history.outcomes[2] = Outcome(began=10, decided=11, ended=12, readings=((),))
    with pytest.raises(Fault, match=r"no serial order.* call 2 has read"):
        check(history)


def test_an_answer_cannot_name_a_key_that_no_row_has(history: History, check: Judge) -> None:
    history.outcomes[2].readings = ((row_of(1, key="b"),),)
    with pytest.raises(Fault, match="a generated value has changed"):
        check(history)


def test_a_bad_value_excuses_only_its_own_error(history: History, check: Judge) -> None:
    history.outcomes[3].error = sqlite3.OperationalError()
    with pytest.raises(Fault, match=r"call 3 has failed with OperationalError.* fails with IntegrityError"):
        check(history)


def test_a_call_may_time_out_only_under_a_lock(history: History, check: Judge) -> None:
    history.outcomes[2].error = waltz.TimedOut()
    history.holds = [(8, 10)]
    check(history)
    history.holds = [(10, 11)]
    with pytest.raises(Fault, match="a valid call has failed with TimedOut"):
        check(history)


def test_an_acknowledged_transaction_has_to_be_in_the_log(history: History, check: Judge) -> None:
    history.logs[0].clear()
    with pytest.raises(Fault, match="the log differs"):
        check(history)
