"""On PostgreSQL, code runs again exactly if its session has read a catalog that a migration has changed meanwhile."""

import contextlib
import re
import threading

import psycopg
import pytest

import waltz
import waltz.testing

from .test_prepared import TABLES, WARM_UP, Sessions, note, started

SEARCH = "changed (object, name)"
"""A part of the query that looks for changes."""
READ_ALL_CATALOGS = "SET LOCAL max_parallel_workers = 1"
"""Parallel workers could read any catalog unnoticed."""
MOVE_ROWS = "CREATE TABLE moved AS TABLE shown"
CHILD = "CREATE TABLE shown (id int); CREATE TABLE child () INHERITS (shown); INSERT INTO child VALUES (1)"
PARTITION = (
    "CREATE TABLE shown (id int) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF shown FOR VALUES IN (1); "
    "INSERT INTO shown VALUES (1)"
)
PLAIN = "CREATE TABLE shown AS SELECT 1 AS id"
VIEW = "CREATE TABLE old AS SELECT 1 AS id; CREATE TABLE new (id int); CREATE VIEW shown AS TABLE old"
FUNCTION = "CREATE OR REPLACE FUNCTION ids() RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN RETURN QUERY TABLE {}; END'"
# The definition of `shown`, and a migration after which an older snapshot would miss its row.
HIDING_MIGRATIONS = {
    "rewrite": (PLAIN, "ALTER TABLE shown ALTER id TYPE bigint"),
    "reload": (PLAIN, "TRUNCATE shown; INSERT INTO shown VALUES (1)"),
    "swap": (PLAIN, f"{MOVE_ROWS}; DROP TABLE shown; ALTER TABLE moved RENAME TO shown"),
    "column": (PLAIN, "ALTER TABLE shown DROP id, ADD id int; UPDATE shown SET id = 1"),
    "view": (VIEW, "INSERT INTO new TABLE old; CREATE OR REPLACE VIEW shown AS TABLE new"),
    "child": (CHILD, "ALTER TABLE child NO INHERIT shown; INSERT INTO shown TABLE child"),
    "partition": (
        PARTITION,
        "ALTER TABLE shown DETACH PARTITION part; CREATE TABLE rest PARTITION OF shown DEFAULT; "
        "INSERT INTO shown TABLE part",
    ),
    "function": (
        f"{VIEW}; {FUNCTION.format('old')}; CREATE OR REPLACE VIEW shown AS SELECT ids() AS id",
        f"INSERT INTO new TABLE old; {FUNCTION.format('new')}",
    ),
}


@pytest.fixture
def sessions(postgres):
    return Sessions(postgres)


def snapshot(database):
    return database.snapshot(waltz.testing.decision(mark=-1))


def cache_definitions(database):
    for _ in range(WARM_UP):
        with snapshot(database) as rows:
            assert rows.execute("TABLE shown").fetchall() == [(1,)]


def test_a_session_that_has_cached_its_definitions_searches_no_catalog(postgres, sessions):
    postgres.execute(PLAIN)
    with started(sessions) as database:
        cache_definitions(database)
        assert sessions.count(SEARCH) > 0
        sessions.texts.clear()
        cache_definitions(database)
    assert sessions.count(SEARCH) == 0


@pytest.mark.long
def test_the_catalog_query_of_a_shared_trial_does_not_start_a_search(sessions, cluster):
    def share_trials():
        threads = [threading.Thread(target=client.submit, args=(0, lambda it: it.append("a"))) for _ in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    database = waltz.Database(sessions, note, tables=TABLES, events=["*"])
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database, partitions="0") as client:
        quiet_rounds = 0
        for _ in range(WARM_UP):
            sessions.texts.clear()
            share_trials()
            quiet_rounds += sessions.count("SERIALIZABLE") < 8 and sessions.count(SEARCH) == 0
    assert quiet_rounds > 0


@pytest.mark.parametrize("kind", HIDING_MIGRATIONS)
def test_a_session_that_has_cached_its_definitions_notices_a_migration(postgres, sessions, kind):
    definition, migration = HIDING_MIGRATIONS[kind]
    postgres.execute(definition)
    with started(sessions) as database:
        cache_definitions(database)
        with pytest.raises(waltz.StaleSnapshot), snapshot(database) as rows:
            postgres.execute(migration)
            seen = rows.execute("TABLE shown").fetchall()
    assert seen != [(1,)], "the migration hides no row"


def test_every_catalog_of_definitions_is_watched(postgres, sessions):
    with started(sessions) as database, snapshot(database):
        pass
    watched = next(filter(None, (re.search(r"unnest\('\{(pg_[a-z_,]+)\}", text) for text in sessions.texts)))
    catalogs = postgres.execute(
        "SELECT relname FROM pg_class WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r' "
        "AND (NOT relisshared OR relname ~ 'auth_members|database') AND has_table_privilege('public', oid, 'SELECT') "
        "AND relname !~ 'statistic|description|seclabel|init_privs|publication|subscription|largeobject'"
    )
    assert set(watched[1].split(",")) == {name for (name,) in catalogs}


def test_what_is_no_committed_migration_repeats_nothing(postgres, sessions, transactions):
    """All of these leave rows or index entries in the catalogs."""
    temporary = (
        "CREATE TEMPORARY TABLE {} (id serial PRIMARY KEY, note text DEFAULT '' CHECK (note <> 'a'));"
        "CREATE TEMPORARY VIEW {}_view AS TABLE {}; CREATE POLICY own ON {} USING (true);"
        "CREATE TYPE pg_temp.{}_kind AS ENUM ('a'); CREATE FUNCTION pg_temp.{}_id() RETURNS int RETURN 1"
    )
    calls = []

    def apply(transaction, statements):
        calls.append(transaction.id)
        statements.execute(f"{READ_ALL_CATALOGS}; CREATE TEMPORARY TABLE own (id int); DROP TABLE own")
        other.execute("DROP TABLE old CASCADE; DROP TYPE old_kind; DROP FUNCTION pg_temp.old_id")
        other.execute(temporary.replace("{}", "new"))
        other.execute("ANALYZE applied; INSERT INTO shown VALUES (2)")
        other.commit()
        other.execute("CREATE TABLE aborted (id int PRIMARY KEY); ALTER TABLE shown RENAME TO renamed")
        other.rollback()
        other.execute("CREATE TABLE uncommitted (id int PRIMARY KEY); DROP TABLE shown")
        note(transaction, statements)

    postgres.execute(PLAIN, "CREATE TABLE dropped (id int PRIMARY KEY)", "CREATE TYPE dropped_kind AS ENUM ('a')")
    postgres.execute("CREATE TYPE kind AS ENUM ('a', 'b')")
    with started(sessions, apply) as database, postgres.connect() as other, postgres.connect() as dump:
        # This snapshot keeps the server from removing dead entries.
        dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        postgres.execute("DROP TABLE dropped", "DROP TYPE dropped_kind", "ALTER TYPE kind RENAME VALUE 'a' TO 'c'")
        other.execute(temporary.replace("{}", "old"))
        other.commit()
        database.apply(transactions[0])
    assert calls == [0]
    assert sessions.count(SEARCH) == 1


@pytest.mark.parametrize(
    ("definition", "migration"),
    [
        ("CREATE TYPE kind AS ENUM ('a')", "ALTER TYPE kind ADD VALUE 'b'"),
        ("SELECT", "CREATE FUNCTION one() RETURNS int RETURN 1"),
        ("SELECT", 'CREATE COLLATION own FROM "C"'),
        ("CREATE TABLE guarded (id int)", "CREATE POLICY own ON guarded USING (true)"),
    ],
    ids=["label", "function", "collation", "policy"],
)
def test_a_migration_that_replaces_no_row_of_the_catalog_is_found(postgres, sessions, definition, migration):
    postgres.execute(definition)
    with started(sessions) as database, pytest.raises(waltz.StaleSnapshot), snapshot(database) as rows:
        rows.execute(READ_ALL_CATALOGS)
        postgres.execute(migration)


def test_a_migration_that_only_drops_is_found_after_a_failed_statement(postgres, sessions):
    postgres.execute(
        "CREATE TABLE old AS SELECT 1 AS id",
        "CREATE TABLE new (id int)",
        "CREATE FUNCTION rows_of(text) RETURNS bigint STABLE RETURN (SELECT count(*) FROM old)",
        "CREATE FUNCTION rows_of(name) RETURNS bigint STABLE RETURN (SELECT count(*) FROM new)",
    )
    with started(sessions) as database, pytest.raises(waltz.StaleSnapshot), snapshot(database) as rows:
        postgres.execute("INSERT INTO new TABLE old; DROP FUNCTION rows_of(text)")
        with pytest.raises(psycopg.errors.DivisionByZero):
            rows.execute("SELECT 1 / rows_of('a')")


def test_a_batch_is_refused_without_statistics(postgres, transactions):
    def connect():
        connection = postgres.connect()
        connection.execute("SET track_counts = off")
        connection.commit()
        return connection

    with started(connect) as database, pytest.raises(waltz.DatabaseError, match="track_counts is off"):
        database.apply(transactions[0])
    assert postgres.execute("TABLE applied") == []
