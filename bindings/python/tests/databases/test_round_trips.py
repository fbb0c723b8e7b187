"""What saves round trips: joined statements, observers, and `apply_together`."""

import contextlib
import functools

import pytest

import waltz
import waltz.testing

from .layers import UNTRIED

TABLES = ["CREATE TABLE IF NOT EXISTS applied (id INTEGER, size INTEGER)"]


def note(transaction, statements, size=1):
    statements.execute(f"INSERT INTO applied VALUES ({transaction.id}, {size})")


def note_all(transactions, statements):
    for transaction in transactions:
        note(transaction, statements, len(transactions))


@contextlib.contextmanager
def started(connect, **options):
    with contextlib.closing(waltz.Database(connect, note, tables=TABLES, **UNTRIED | options)) as database:
        database.position(0)
        yield database


def recording(postgres, texts):
    """A `connect` whose connections add the text of each round trip to a list. The server reports them as notices."""

    def connect():
        connection = postgres.connect()
        connection.execute("SET log_statement = 'all'; SET client_min_messages = log")
        connection.add_notice_handler(lambda notice: texts.append(notice.message_primary))
        return connection

    return connect


def test_a_batch_takes_three_round_trips_and_a_snapshot_begins_with_one(postgres, transactions):
    texts = []
    with started(recording(postgres, texts)) as database:
        # The first batch with a new kind of insert also checks for a sequence.
        database.apply(transactions[0])
        texts.clear()
        database.apply(transactions[1])
        assert len(texts) == 3 + 1
        texts.clear()
        with database.snapshot(waltz.testing.decision(mark=0)) as rows:
            assert len(texts) == 1
            settings = "current_setting('transaction_isolation'), current_setting('transaction_read_only')"
            assert rows.execute(f"SELECT {settings}").fetchone() == ("repeatable read", "on")


def test_a_snapshot_ends_although_nobody_waits_for_its_commit(postgres, transactions, until):
    with started(postgres.connect) as database:
        with database.snapshot() as rows:
            [backend] = rows.execute("SELECT pg_backend_pid()").fetchone()
        until(lambda: postgres.execute(f"SELECT state FROM pg_stat_activity WHERE pid = {backend}") == [("idle",)])
        with database.snapshot() as rows:
            assert rows.execute("SELECT pg_backend_pid()").fetchone() == (backend,)
        postgres.execute(f"SELECT pg_terminate_backend({backend})")
        assert database.apply_some(transactions) == 3


def test_a_borrowed_connection_is_returned_without_an_unread_reply(postgres):
    states = []

    def borrow():
        connection = postgres.connect()
        close = connection.close
        connection.close = lambda: (states.append(connection.info.transaction_status.name), close())
        return connection

    with started(borrow, pool_idle=0) as database:
        states.clear()
        with database.snapshot() as rows:
            rows.execute("SELECT 1")
        assert states == ["IDLE"]


def test_an_instance_that_lost_a_batch_does_not_claim_the_next(postgres, transactions):
    texts = []
    with started(postgres.connect) as applier, started(recording(postgres, texts)) as observer:
        for transaction in transactions:
            applier.apply(transaction)
            texts.clear()
            observer.apply(transaction)
    assert len(texts) == 1 and "UPDATE" not in texts[0]
    assert postgres.execute("SELECT COUNT(*) FROM applied") == [(3,)]


def test_joined_statements_work_on_a_connection_that_prepares_everything(postgres, transactions):
    with started(functools.partial(postgres.connect, prepare_threshold=0)) as database:
        assert database.apply_some(transactions) == 3


def test_apply_together_gets_the_whole_batch(store, transactions):
    with started(store.connect, apply_together=note_all) as database:
        assert database.apply_some(transactions) == 3
    assert store.execute("SELECT * FROM applied ORDER BY id") == [(0, 3), (1, 3), (2, 3)]


@pytest.mark.parametrize("statement", ["SELECT * FROM missing", "COMMIT"])
def test_after_apply_together_fails_the_transactions_are_applied_one_by_one(store, transactions, caplog, statement):
    def fail(transactions, statements):
        note_all(transactions, statements)
        statements.execute(statement)

    with started(store.connect, apply_together=fail) as database:
        assert database.apply_some(transactions) == 3
    assert store.execute("SELECT * FROM applied ORDER BY id") == [(0, 1), (1, 1), (2, 1)]
    assert "can't be applied together" in caplog.text
