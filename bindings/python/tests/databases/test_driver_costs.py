"""What psycopg is spared: new cursors, and preparing the application's statements again."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
import sqlalchemy

import waltz
import waltz.sqlalchemy

from .layers import UNTRIED

ECHO = "SELECT %s::int"
PREPARED = "SELECT count(*) FROM pg_prepared_statements WHERE statement = 'SELECT 42'"


def in_apply(connect, transactions, action):
    """Returns the result of calling `action` with the statements of an `apply`."""
    results = []
    with contextlib.closing(
        waltz.Database(connect, lambda _, rows: results.append(action(rows)), **UNTRIED)
    ) as database:
        database.position(0)
        database.apply(transactions[0])
    [result] = results
    return result


def test_a_repeated_statement_needs_one_cursor(postgres, transactions):
    created = []

    class Counted(psycopg.Cursor):
        def __init__(self, *arguments, **named):
            super().__init__(*arguments, **named)
            created.append(None)

    def repeat(rows):
        created.clear()
        return [rows.execute(ECHO, (number,)).fetchone() for number in range(3)], len(created)

    assert in_apply(lambda: postgres.connect(cursor_factory=Counted), transactions, repeat) == ([(0,), (1,), (2,)], 1)


@pytest.mark.parametrize(
    "keep",
    [
        lambda cursor: lambda: [cursor.fetchone()],
        lambda cursor: cursor.fetchall,
        lambda cursor: iter(cursor).__iter__,
    ],
    ids=["cursor", "method", "iterator"],
)
def test_a_result_that_the_application_can_still_read_is_not_replaced(postgres, transactions, keep):
    def overlap(rows):
        read_first = keep(rows.execute(ECHO, (1,)))
        second = rows.execute(ECHO, (2,))
        return list(read_first()), second.fetchone()

    assert in_apply(postgres.connect, transactions, overlap) == ([(1,)], (2,))


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda cursor: cursor.close(), (2,)),
        (lambda cursor: cursor.__exit__(None, None, None), (2,)),
        (lambda cursor: setattr(cursor, "row_factory", psycopg.rows.dict_row), (2,)),
        (lambda cursor: setattr(cursor.connection, "row_factory", psycopg.rows.dict_row), {"int4": 2}),
    ],
    ids=["close", "with", "setting of the cursor", "setting of the connection"],
)
def test_a_statement_behaves_as_on_a_new_cursor(postgres, transactions, change, expected):
    def change_and_repeat(rows):
        change(rows.execute(ECHO, (1,)))
        return rows.execute(ECHO, (2,)).fetchone()

    assert in_apply(postgres.connect, transactions, change_and_repeat) == expected


def test_a_rollback_without_apply_keeps_prepared_statements(postgres):
    with contextlib.closing(
        waltz.Database(lambda: postgres.connect(prepare_threshold=0), print, **UNTRIED)
    ) as database:
        with pytest.raises(KeyError), database.snapshot() as rows:
            rows.execute("SELECT 42")
            raise KeyError
        with database.snapshot() as rows:
            assert rows.execute(PREPARED).fetchone() == (1,)


def test_a_batch_that_loses_the_race_for_the_mark_keeps_prepared_statements(postgres, transactions, until):
    waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()"
    database = waltz.Database(lambda: postgres.connect(prepare_threshold=0), print, **UNTRIED)
    with contextlib.closing(database), postgres.connect() as winner, ThreadPoolExecutor() as threads:
        database.position(0)
        with database.snapshot() as rows:
            rows.execute("SELECT 42")
        winner.execute("UPDATE waltz_marks SET next_id = 1 WHERE partition_id = 0")
        losing = threads.submit(database.apply, transactions[0])
        until(lambda: postgres.execute(waiting))
        winner.commit()
        losing.result()
        with database.snapshot() as rows:
            assert rows.execute(PREPARED).fetchone() == (1,)


@pytest.mark.parametrize(("divisor", "kept"), [(1, 1), (0, 0)])
def test_a_trial_that_appends_nothing_keeps_prepared_statements_unless_one_has_failed(postgres, cluster, divisor, kept):
    def decline(decision):
        with database.snapshot(decision) as rows, contextlib.suppress(psycopg.DataError):
            rows.execute("SELECT 42")
            rows.execute("SELECT 1 / %s", (divisor,))

    def count(decision):
        with database.snapshot(decision) as rows:
            return rows.execute(PREPARED).fetchone()

    database = waltz.Database(lambda: postgres.connect(prepare_threshold=0), print, trials="test", events=["*"])
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database, threads=1) as client:
        client.submit(0, decline)
        assert client.submit(0, count).value == (kept,)


def test_a_snapshot_of_sqlalchemy_keeps_prepared_statements(postgres):
    engine = sqlalchemy.create_engine("postgresql+psycopg://", creator=lambda: postgres.connect(prepare_threshold=0))
    with contextlib.closing(waltz.sqlalchemy.Database(engine, print, owned_tables=["unused"], **UNTRIED)) as database:
        with database.snapshot() as session:
            session.execute(sqlalchemy.text("SELECT 42"))
        with database.snapshot() as session:
            assert session.scalar(sqlalchemy.text(PREPARED)) == 1
    engine.dispose()
