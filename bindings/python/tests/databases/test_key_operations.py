"""`SqlKeyStore` with lax defaults, migrations, silent connections and the application's own pool."""

import contextlib
import sqlite3
from concurrent.futures import ThreadPoolExecutor

import psycopg
import psycopg2
import pytest
import sqlalchemy

import waltz

from .relay import Relay

URLS = {"postgres": "postgresql+psycopg://", "mariadb": "mysql+pymysql://"}


def opened(connect):
    keys = waltz.SqlKeyStore(connect)
    if keys.get("a") is None:
        keys.insert("a", "key")
    return contextlib.closing(keys)


@pytest.mark.parametrize(("default", "at_commit"), [("off", "on"), ("remote_apply", "remote_apply")])
@pytest.mark.parametrize("driver", [psycopg, psycopg2])
def test_postgres_commits_synchronously_and_the_connection_keeps_its_settings(postgres, driver, default, at_commit):
    def connect():
        connection = driver.connect(postgres.conninfo)
        connection.cursor().execute(f"SET synchronous_commit = {default}")
        return connection

    pool = sqlalchemy.QueuePool(connect, pool_size=1, max_overflow=0)
    with opened(pool.connect) as keys:
        postgres.execute(
            "CREATE TABLE seen (setting TEXT)",
            "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS "
            "$$BEGIN INSERT INTO seen VALUES (current_setting('synchronous_commit')); RETURN NULL; END$$",
            "CREATE CONSTRAINT TRIGGER note AFTER INSERT OR UPDATE ON waltz_keys INITIALLY DEFERRED "
            "FOR EACH ROW EXECUTE FUNCTION note()",
        )
        keys.insert_entries([("b", "key")])
        keys.update("a", "erased")
        with pytest.raises(driver.IntegrityError):
            keys.insert("a", "again")
    assert postgres.execute("SELECT * FROM seen") == [(at_commit,)] * 2
    # A deferred trigger in any schema would limit the trials of later tests to one decision.
    postgres.execute("DROP TRIGGER note ON waltz_keys")
    with contextlib.closing(pool.connect()) as connection:
        cursor = connection.cursor()
        cursor.execute("SELECT name, setting FROM pg_settings WHERE source = 'session'")
        assert (cursor.fetchall(), connection.autocommit) == ([("synchronous_commit", default)], False)
    pool.dispose()


def test_sqlite_syncs_writes_and_the_connection_keeps_its_settings(sqlite):
    connection, seen = sqlite.connect(), []
    connection.execute("PRAGMA synchronous = OFF")
    connection.create_function("note", 0, lambda: seen.extend(connection.execute("PRAGMA synchronous").fetchone()))
    with opened(lambda: connection) as keys:
        connection.execute("CREATE TEMP TRIGGER note AFTER UPDATE ON waltz_keys BEGIN SELECT note(); END")
        keys.update("a", "erased")
        with pytest.raises(sqlite3.IntegrityError):
            keys.insert("a", "again")
        assert (seen, connection.execute("PRAGMA synchronous").fetchone()) == ([3], (0,))


def test_an_update_that_the_database_ignores_fails(sqlite):
    with opened(sqlite.connect) as keys:
        sqlite.execute("CREATE TRIGGER frozen BEFORE UPDATE ON waltz_keys BEGIN SELECT RAISE(IGNORE); END")
        with pytest.raises(waltz.DatabaseError, match="ignores updates"):
            keys.update("a", "erased")


@pytest.mark.parametrize("autocommit", [False, True])
def test_a_rewrite_of_the_table_hides_no_key(postgres, until, autocommit):
    def connect():
        connection = postgres.connect(autocommit=autocommit)
        connection.execute("SET default_transaction_isolation = serializable")
        return connection

    def during_a_rewrite(call, *arguments):
        with ThreadPoolExecutor(1) as thread, postgres.connect() as migration:
            migration.execute("ALTER TABLE waltz_keys ALTER content TYPE TEXT USING content || ''")
            result = thread.submit(call, *arguments)
            until(lambda: ("Lock",) in postgres.sessions("wait_event_type"))
        return result.result()

    with opened(connect) as keys:
        assert during_a_rewrite(keys.get, "a") == "key"
        during_a_rewrite(keys.update, "a", "erased")
        assert keys.get("a") == "erased"


def test_a_migration_may_outlast_the_timeout_and_the_connection_keeps_its_settings(mariadb, until):
    waits = set()

    def count_waits():
        waiting = f"db = '{mariadb.name}' AND state LIKE '%metadata lock'"
        waits.update(mariadb.execute(f"SELECT query_id FROM information_schema.processlist WHERE {waiting}"))
        return len(waits)

    pool = sqlalchemy.QueuePool(mariadb.connect, pool_size=1, max_overflow=0)
    with opened(pool.connect) as keys, ThreadPoolExecutor(1) as thread:
        with mariadb.connect() as migration:
            migration.cursor().execute("LOCK TABLES waltz_keys WRITE")
            result = thread.submit(keys.get, "a")
            until(lambda: count_waits() >= 3)
            migration.cursor().execute("ALTER TABLE waltz_keys MODIFY content TEXT, ALGORITHM = COPY")
        assert result.result() == "key"
    with contextlib.closing(pool.connect()) as connection:
        cursor = connection.cursor()
        cursor.execute("SELECT @@autocommit, @@lock_wait_timeout = @@global.lock_wait_timeout")
        assert cursor.fetchone() == (0, 1)
    pool.dispose()


def test_a_write_that_goes_silent_before_its_commit_does_not_block_its_retry(postgres):
    with (
        ThreadPoolExecutor(1) as thread,
        contextlib.closing(Relay(postgres)) as relay,
        opened(relay.store.connect) as keys,
    ):
        relay.trigger = b"COMMIT\0"
        thread.submit(keys.update, "a", "erased").result(50)
        assert (relay.triggered.is_set(), keys.get("a")) == (True, "erased")


def test_silent_connections_are_replaced(postgres, mariadb):
    with ThreadPoolExecutor(6) as threads, contextlib.ExitStack() as stack:
        stores = []
        for database in postgres, mariadb:
            relay = stack.enter_context(contextlib.closing(Relay(database)))
            behind = relay.store
            stores.append(stack.enter_context(opened(behind.connect)))
            for pings in False, True:
                engine = sqlalchemy.create_engine(URLS[database.kind], creator=behind.connect, pool_pre_ping=pings)
                stack.callback(engine.dispose)
                stores.append(stack.enter_context(opened(engine.raw_connection)))
            relay.silence_until_closed()
        assert list(threads.map(lambda keys: keys.get("a"), stores, timeout=35)) == ["key"] * 6


@pytest.mark.parametrize("style", ["subclass", "attribute", "psycopg_pool"])
def test_a_pool_that_lends_the_drivers_own_connections_gets_them_back(postgres, style):
    class Lent(psycopg.Connection):
        def close(self):
            idle.append(self)

    class Pool:
        close_returns = True

        def putconn(self, connection):
            idle.append(connection)

    connection = Lent.connect(postgres.conninfo) if style == "subclass" else postgres.connect()
    if style == "attribute":
        connection.close = lambda: idle.append(connection)
    elif style == "psycopg_pool":
        connection._pool = Pool()
    idle = [connection]
    with opened(idle.pop) as keys:
        assert (keys.get("a"), idle, connection.autocommit) == ("key", [connection], False)
    connection.pgconn.finish()
