"""`Database` as the callbacks of a client."""

import contextlib
import sqlite3
from concurrent.futures import ThreadPoolExecutor

import pytest

import waltz

from .layers import UNTRIED

TABLES = ["CREATE TABLE IF NOT EXISTS applied (part INTEGER, id INTEGER, data VARCHAR(20))"]


@pytest.fixture
def connect(store):
    return store.connect


def note(transaction, statements):
    values = f"{transaction.partition}, {transaction.id}, '{transaction.data.decode()}'"
    statements.execute(f"INSERT INTO applied VALUES ({values})")


def execute(connect, *statements):
    with contextlib.closing(connect()) as connection:
        cursor = connection.cursor()
        for statement in statements:
            cursor.execute(statement)
        rows = [tuple(row) for row in cursor.fetchall()] if cursor.description else None
        connection.commit()
    return rows


def applied(connect):
    return execute(connect, "SELECT part, id, data FROM applied ORDER BY part, id")


class Watched(waltz.Database):
    def __init__(self, connect, apply=note):
        super().__init__(connect, apply, tables=TABLES, **UNTRIED)
        self.errors = []

    def failed(self, transaction, error):
        self.errors.append((transaction.id, error))


@contextlib.contextmanager
def instance(cluster, connect, apply=note):
    database = Watched(connect, apply)
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database) as client:
        yield client, database


def count(client, database, partition):
    def decide(decision):
        with database.snapshot(decision) as rows:
            (seen,) = rows.execute(f"SELECT COUNT(*) FROM applied WHERE part = {partition}").fetchone()
        decision.append(str(seen), write_locks=[waltz.Lock("count", 0)])

    return client.submit(partition, decide)


def test_instances_that_share_a_database_apply_each_transaction_once(cluster, connect):
    def serve(_):
        with instance(cluster, connect) as (client, database):
            for number in range(40):
                count(client, database, number % 4)
            return database.errors

    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(serve, range(3))) == [[], [], []]
    assert applied(connect) == [(part, id, str(id)) for part in range(4) for id in range(30)]
    marks = execute(connect, "SELECT next_id, log_id FROM waltz_marks WHERE partition_id < 4")
    assert [(next_id, len(log)) for next_id, log in marks] == [(30, 16)] * 4


@pytest.mark.parametrize("statement", [None, "COMMIT", "/* now */ rollback", "SELECT * FROM missing"])
def test_what_fails_leaves_nothing_and_all_before_it_is_applied(cluster, client, connect, until, statement):
    def apply(transaction, statements):
        note(transaction, statements)
        if transaction.id == 2:
            statements.execute(statement) if statement else 1 / 0

    for data in "abcd":
        client.append(0, data)
    with instance(cluster, connect, apply) as (_, database):
        until(lambda: database.errors)
    assert {id for id, _ in database.errors} == {2}
    assert applied(connect) == [(0, 0, "a"), (0, 1, "b")]
    with instance(cluster, connect) as (repaired, _):
        repaired.flush()
    assert [data for *_, data in applied(connect)] == list("abcd")


def test_an_error_that_is_passed_over_skips_no_transaction(cluster, client, connect, until):
    def apply(transaction, statements):
        note(transaction, statements)
        with contextlib.suppress(Exception):
            statements.execute("SELECT * FROM missing")

    client.append(0, "a")
    with instance(cluster, connect, apply) as (service, database):
        until(lambda: database.errors or service.applied(0) == 0)
        # PostgreSQL ends the transaction, and the others go on with it.
        assert applied(connect) == ([] if database.errors else [(0, 0, "a")])


def test_a_database_that_went_back_is_brought_up_to_date_before_a_decision(cluster, connect):
    with instance(cluster, connect) as (client, database):
        for _ in range(3):
            count(client, database, 0)
        back = "UPDATE waltz_marks SET next_id = 1 WHERE partition_id = 0"
        execute(connect, "DELETE FROM applied WHERE id > 0", back)
        count(client, database, 0)
    assert applied(connect) == [(0, id, str(id)) for id in range(4)]


def test_a_table_of_the_first_release_goes_on(cluster, client, connect):
    first = "CREATE TABLE waltz_marks (partition_id BIGINT PRIMARY KEY, next_id BIGINT NOT NULL)"
    execute(connect, first, "INSERT INTO waltz_marks VALUES (0, 1)")
    client.append(0, "a")
    client.append(0, "b")
    with instance(cluster, connect) as (service, _):
        service.flush()
    assert applied(connect) == [(0, 1, "b")]


def test_a_log_that_was_recovered_is_followed_only_up_to_its_fork(connect):
    former, forked = "00000000000000aa", "00000000000000bb"
    with contextlib.closing(Watched(connect)) as database:
        database.position(0)
        database.follow(0, former, None)
        execute(connect, "UPDATE waltz_marks SET next_id = 5 WHERE partition_id = 0")
        for was in [None, waltz.Position(3, former)]:
            with pytest.raises(waltz.DatabaseError, match=former):
                database.follow(0, forked, was)
        database.follow(0, forked, waltz.Position(4, former))
        assert database.position(0) == (4, forked)


def test_broken_connections_are_replaced(cluster, connect):
    opened = []

    def watched():
        opened.append(connect())
        return opened[-1]

    with instance(cluster, watched) as (client, database):
        if isinstance(opened[0], sqlite3.Connection):
            pytest.skip("SQLite has no connection that breaks")
        count(client, database, 0)
        client.flush()
        for connection in list(opened):
            # PyMySQL refuses to close a connection twice.
            if getattr(connection, "open", True):
                connection.close()
        count(client, database, 0)
        assert (len(applied(connect)), database.errors) == (2, [])


def test_a_group_is_applied_in_one_database_transaction(cluster, connect, until):
    refused = {290}

    def apply(transaction, statements):
        if transaction.id in refused:
            raise ValueError("not yet")
        note(transaction, statements)

    with instance(cluster, connect, apply) as (client, database):
        client.append(0, "alone")
        # It is longer than a batch.
        last = client.append_group(0, [waltz.Draft("member")] * 300)
        until(lambda: database.errors)
        assert applied(connect) == [(0, 0, "alone")]
        refused.clear()
        client.wait_applied(0, last, timeout=60)
    assert len(applied(connect)) == 301
