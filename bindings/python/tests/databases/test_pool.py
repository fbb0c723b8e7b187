"""The connections of `Database`: their number, their age, and their replacement."""

import contextlib
import sqlite3
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy

import waltz

from .layers import UNTRIED

TABLE = "CREATE TABLE IF NOT EXISTS applied (id INTEGER)"


def note(transaction, statements):
    statements.execute(f"INSERT INTO applied VALUES ({transaction.id})")


def database_of(connect, **options):
    return contextlib.closing(waltz.Database(connect, note, tables=TABLE, **UNTRIED | options))


def backend(database):
    with database.snapshot() as rows:
        return rows.execute("SELECT pg_backend_pid()").fetchone()[0]


def test_many_threads_share_a_bounded_number_of_connections(postgres):
    together = threading.Barrier(30)

    def read(_):
        together.wait()
        with database.snapshot() as rows:
            return rows.execute("SELECT pg_backend_pid(), pg_sleep(0.05)").fetchone()[0]

    with database_of(postgres.connect, patience=60) as database, ThreadPoolExecutor(30) as threads:
        assert len(set(threads.map(read, range(30)))) <= 10


def test_snapshots_that_hold_all_their_connections_do_not_starve_apply(store, transactions):
    with database_of(store.connect, pool_size=3, patience=0.05) as database, database.snapshot(), database.snapshot():
        with pytest.raises(waltz.DatabaseError, match="all 2 database connections"), database.snapshot():
            pass
        database.position(0)
        assert database.apply_some(transactions) == 3


@pytest.mark.parametrize(("limit", "backends"), [({}, 1), ({"pool_lifetime": 0}, 2), ({"pool_idle": 0}, 2)])
def test_connections_are_reused_until_they_expire(postgres, limit, backends):
    with database_of(postgres.connect, **limit) as database:
        assert len({backend(database), backend(database)}) == backends


def test_close_also_closes_a_connection_that_is_in_use(postgres):
    opened = []
    with database_of(lambda: opened.append(postgres.connect()) or opened[-1]) as database, database.snapshot():
        backend(database)
        database.close()
    assert all(connection.closed for connection in opened)


def test_connections_to_a_server_that_became_read_only_are_dropped(new_store, transactions):
    standby, primary = new_store("postgres"), new_store("postgres")
    with database_of(primary.connect) as database:
        database.position(0)
    reachable = [standby]
    with database_of(lambda: reachable[0].connect(), patience=2) as database:
        database.position(0)
        with database.snapshot(), database.snapshot(), database.snapshot():
            pass
        standby.execute(
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE read_only_sql_transaction; END'",
            "CREATE TRIGGER refuse BEFORE UPDATE ON waltz_marks EXECUTE FUNCTION refuse()",
        )
        reachable[0] = primary
        assert database.apply_some(transactions) == 3
        with database.snapshot() as first, database.snapshot() as second, database.snapshot() as third:
            counts = [rows.execute("SELECT COUNT(*) FROM applied").fetchone() for rows in (first, second, third)]
        assert counts == [(3,)] * 3


def test_connections_can_come_from_the_pool_of_the_application(postgres, transactions):
    pool = sqlalchemy.QueuePool(postgres.connect, pool_size=1, max_overflow=0)
    with database_of(pool.connect, pool_idle=0) as database:
        database.position(0)
        assert database.apply_some(transactions) == 3
        assert pool.checkedout() == 0
    pool.dispose()


def test_an_sqlite_database_in_memory_outlives_idle_connections(transactions):
    name = f"file:{uuid.uuid4().hex}?mode=memory&cache=shared"
    with database_of(lambda: sqlite3.connect(name, uri=True), pool_idle=0) as database:
        database.position(0)
        database.apply_some(transactions)
        assert database.position(0).mark == 2


def test_an_sqlite_database_that_only_one_connection_can_see_is_refused():
    with pytest.raises(ValueError, match="use a file instead"), database_of(lambda: sqlite3.connect(":memory:")):
        pass


UNDER_GEVENT = """
from gevent import monkey
monkey.patch_all()
import sys, gevent, psycopg, waltz, waltz.testing

def apply(transaction, rows):
    rows.execute("INSERT INTO applied VALUES (%s)", (int(transaction.data),))

def count(decision):
    with database.snapshot(decision) as rows:
        (seen,) = rows.execute("SELECT COUNT(*) FROM applied").fetchone()
        gevent.sleep(0)
    decision.append(str(seen), write_locks=[waltz.Lock("count", 0)])

options = {"events": ["*"], "trials": False, "pool_size": 3, "patience": 60}
database = waltz.Database(lambda: psycopg.connect(sys.argv[1]), apply, tables=sys.argv[2], **options)
with waltz.testing.TestCluster(checks=False) as cluster, waltz.connect(cluster, callbacks=database) as client:
    gevent.joinall([gevent.spawn(client.submit, 0, count) for _ in range(12)], raise_error=True)
"""


def test_greenlets_wait_for_connections_without_blocking_each_other(run_program, postgres):
    run_program(UNDER_GEVENT, postgres.conninfo, TABLE)
    assert postgres.execute("SELECT id FROM applied ORDER BY id") == [(id,) for id in range(12)]
