"""PostgreSQL plans Waltz's queries once for each session, and no safeguard depends on that."""

import contextlib
import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest

import waltz
import waltz.testing

from .layers import UNTRIED

TABLES = ["CREATE TABLE IF NOT EXISTS applied (id INTEGER)"]
ROWS = "SELECT id FROM applied ORDER BY id"
# The guard does not see what a function does.
FORGET = "CREATE FUNCTION forget() RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE ''DEALLOCATE ALL''; END'"
LOG_STATEMENTS = "SET log_statement = 'all'; SET client_min_messages = log"
WARM_UP = 40
"""After this many transactions, an instance relies on the statements that open them."""


def note(transaction, statements):
    statements.execute(f"INSERT INTO applied VALUES ({transaction.id})")


class Sessions:
    """A `connect` that records the round trips of its connections, which the server reports as notices."""

    def __init__(self, postgres):
        self._postgres = postgres
        self.opened = []
        self.texts = []

    def __call__(self):
        # psycopg must not depend on statements of its own, which these tests deallocate too.
        connection = self._postgres.connect(prepare_threshold=None)
        connection.execute(LOG_STATEMENTS)
        connection.add_notice_handler(lambda notice: self.texts.append(notice.message_primary))
        self.opened.append(connection)
        return connection

    def count(self, text):
        return sum(text in one for one in self.texts)

    def reset(self, statement):
        for connection in self.opened:
            if not connection.closed:
                connection.pgconn.exec_(statement.encode())
                connection.pgconn.exec_(LOG_STATEMENTS.encode())


@pytest.fixture
def sessions(postgres):
    return Sessions(postgres)


@pytest.fixture
def log(client):
    """An endless iterator over new transactions."""
    return (client.fetch(0, client.append(0, "a")) for _ in itertools.count())


@contextlib.contextmanager
def started(connect, apply=note, **options):
    with contextlib.closing(waltz.Database(connect, apply, tables=TABLES, **UNTRIED | options)) as database:
        database.position(0)
        yield database


def read(database, before=lambda rows: None):
    with database.snapshot(waltz.testing.decision(mark=-1)) as rows:
        before(rows)
        return rows.execute(ROWS).fetchall()


def warm_up(database, log):
    for transaction in itertools.islice(log, WARM_UP):
        database.apply(transaction)
        read(database)


def test_a_warm_session_gets_no_large_query_as_text(sessions, log):
    with started(sessions) as database:
        warm_up(database, log)
        sessions.texts.clear()
        database.apply(next(log))
        read(database)
    assert sessions.count("EXECUTE waltz_") == 4
    assert sessions.count("waltz_marks") + sessions.count("pg_") == 0


def test_a_lone_trial_opens_in_two_round_trips_and_gets_no_large_query_as_text(sessions, cluster):
    database = waltz.Database(sessions, note, tables=TABLES, trials="test", events=["*"])
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database, partitions="0") as client:
        for _ in range(WARM_UP):
            sessions.texts.clear()
            client.submit(0, lambda decision: decision.append("a"))
    # The others close the decision, insert the row, move the mark, and commit.
    assert len(sessions.texts) == 2 + 4
    assert sessions.count("UPDATE waltz_marks") + sessions.count("pg_") == 0


@pytest.mark.parametrize("reset", ["DEALLOCATE ALL", "DISCARD ALL"])
def test_a_reset_of_a_warm_session_repeats_only_the_opening(postgres, sessions, log, reset):
    with started(sessions) as database:
        warm_up(database, log)
        sessions.reset(reset)
        assert len(read(database)) == WARM_UP
        warm_up(database, log)
        sessions.reset(reset)
        sessions.texts.clear()
        database.apply(next(log))
    assert sessions.count("SERIALIZABLE") == 2
    assert postgres.execute(ROWS) == [(id,) for id in range(2 * WARM_UP + 1)]


@pytest.mark.long
def test_statements_stay_prepared_while_a_pool_replaces_its_connections(postgres, sessions):
    with started(sessions) as database:
        for _ in range(4):
            postgres.end_sessions()
            sessions.texts.clear()
            for _ in range(300):
                read(database)
            assert sessions.count("FROM waltz_marks") < WARM_UP


def test_sessions_that_often_lose_their_statements_cause_few_errors(sessions):
    rounds = 16
    with started(sessions) as database:
        for _ in range(rounds):
            sessions.reset("DEALLOCATE ALL")
            for _ in range(WARM_UP):
                read(database)
    repeated = sessions.count("REPEATABLE READ") - rounds * WARM_UP
    assert 0 < repeated <= 4


def test_sessions_that_never_keep_statements_get_text(sessions, transactions):
    with started(sessions) as database:
        for _ in range(70):
            sessions.reset("DISCARD ALL")
            sessions.texts.clear()
            read(database)
        assert database.apply_some(transactions) == 3
    assert sessions.count("PREPARE") + sessions.count("EXECUTE") == 0


def test_a_batch_whose_statement_vanishes_commits_in_its_first_attempt(postgres, sessions, transactions):
    postgres.execute(FORGET)
    calls = []

    def apply(transaction, statements):
        calls.append(transaction.id)
        note(transaction, statements)
        statements.execute("SELECT forget()")

    with started(sessions, apply) as database:
        for transaction in transactions:
            database.apply(transaction)
    assert calls == [0, 1, 2]
    assert postgres.execute(ROWS) == [(0,), (1,), (2,)]
    assert sessions.count("ROLLBACK TO") == 1, "the later batch sends text"


@pytest.mark.parametrize("vanishes", [False, True])
def test_a_warm_snapshot_notices_a_migration(postgres, sessions, log, vanishes):
    postgres.execute(FORGET)

    def migrate(rows):
        if vanishes:
            rows.execute("SELECT forget()")
        postgres.execute("ALTER TABLE applied ALTER id TYPE bigint")

    with started(sessions) as database:
        warm_up(database, log)
        with pytest.raises(waltz.StaleSnapshot, match="applied"):
            read(database, migrate)
        assert len(read(database)) == WARM_UP


def test_prepared_statements_survive_a_migration_of_the_marks_table(postgres, sessions, log):
    with started(sessions) as database:
        warm_up(database, log)
        postgres.execute("ALTER TABLE waltz_marks ALTER next_id TYPE numeric, ALTER log_id TYPE text")
        sessions.texts.clear()
        database.apply(next(log))
        assert len(read(database)) == WARM_UP + 1
    assert sessions.count("EXECUTE waltz_") == 4


def test_a_new_marks_table_earlier_in_the_search_path_replaces_the_old_one(postgres, new_store, log):
    first = new_store("postgres").name

    def connect():
        connection = postgres.connect()
        connection.execute(f"SET search_path = {first}, {postgres.name}")
        return connection

    with started(postgres.connect):
        pass
    with contextlib.closing(waltz.Database(connect, note, **UNTRIED)) as database:
        warm_up(database, log)
        postgres.execute(f"CREATE TABLE {first}.waltz_marks AS TABLE waltz_marks")
        database.apply(next(log))
    marks = f"SELECT new.next_id, old.next_id FROM {first}.waltz_marks new JOIN waltz_marks old USING (partition_id)"
    assert postgres.execute(f"{marks} WHERE partition_id = 0") == [(WARM_UP + 1, WARM_UP)]


def test_a_rollback_past_the_guard_stops_the_partition_although_it_deallocates(postgres, transactions):
    connections = []
    cheats = iter([True])

    def connect():
        connections.append(postgres.connect(prepare_threshold=0))
        return connections[-1]

    def apply(transaction, statements):
        if transaction.id == 1 and next(cheats, False):
            connections[-1].rollback()
            note(transaction, statements)
            connections[-1].commit()
        else:
            note(transaction, statements)

    with started(connect, apply) as database:
        database.apply(transactions[0])
        with pytest.raises(waltz.DatabaseError, match="ended"):
            database.apply(transactions[1])
    assert postgres.execute("SELECT next_id FROM waltz_marks WHERE partition_id = 0") == [(-3,)]


def test_a_role_that_may_not_list_prepared_statements_sends_text(postgres, transactions):
    # The privileges of a function belong to one database.
    name = postgres.name
    postgres.execute(f"CREATE DATABASE {name}", f"CREATE ROLE {name}", autocommit=True)
    with postgres.connect(dbname=name) as admin:
        admin.execute(f"CREATE SCHEMA AUTHORIZATION {name}")
        admin.execute("REVOKE ALL ON FUNCTION pg_prepared_statement() FROM PUBLIC")

    def connect():
        connection = postgres.connect(dbname=name)
        connection.execute(f"SET ROLE {name}")
        return connection

    try:
        with started(connect) as database:
            assert read(database) == []
        with started(connect) as database:
            assert database.apply_some(transactions) == 3
    finally:
        postgres.execute(f"DROP DATABASE {name} WITH (FORCE)", f"DROP ROLE {name}", autocommit=True)


def test_a_snapshot_reads_few_pages_of_the_marks_table_beside_a_long_reader(postgres):
    # The counter may include earlier transactions of the session.
    pages = "SELECT pg_stat_get_xact_blocks_fetched('waltz_marks'::regclass)"
    versions = "DO 'BEGIN FOR i IN 1..3000 LOOP UPDATE waltz_marks SET next_id = 0; END LOOP; END'"

    def pages_of_a_snapshot():
        with database.snapshot(waltz.testing.decision(mark=-1)) as rows:
            return rows.execute(pages).fetchone()[0]

    with started(postgres.connect) as database, postgres.connect() as reader:
        postgres.execute("VACUUM ANALYZE waltz_marks", autocommit=True)
        for _ in range(WARM_UP):
            read(database)
        reader.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        postgres.execute(versions)
        counts = [pages_of_a_snapshot() for _ in range(4)]
    assert 1 in [after - before for before, after in itertools.pairwise(counts)]


COPY = "INSERT INTO applied SELECT count(*) FROM source"
REWRITE = "ALTER TABLE source ALTER id TYPE bigint"
SOURCE = "CREATE TABLE source AS SELECT 1 AS id"


@pytest.mark.parametrize("begins", ["before the snapshot", "after the snapshot", "before many others"])
def test_a_batch_notices_a_migration_that_is_the_only_unseen_commit(postgres, transactions, begins):
    postgres.execute(SOURCE)

    def apply(_transaction, statements):
        if not migration.closed:
            if begins != "before the snapshot":
                migration.execute(REWRITE)
            migration.commit()
            for _ in range(300 if begins == "before many others" else 0):
                migration.execute("SELECT txid_current()")
                migration.rollback()
            migration.close()
        statements.execute(COPY)

    with started(postgres.connect, apply) as database, contextlib.closing(postgres.connect()) as migration:
        if begins == "before the snapshot":
            migration.execute(REWRITE)
            # The snapshot lists a running transaction only if a later one has ended.
            postgres.execute("SELECT txid_current()")
        database.apply(transactions[0])
    assert postgres.execute(ROWS) == [(1,)]


def test_a_batch_notices_a_migration_that_begins_after_its_deferred_trigger_has_written(postgres, transactions, until):
    function = f"BEGIN INSERT INTO applied VALUES (7); PERFORM pg_advisory_xact_lock(7); {COPY}; RETURN NULL; END"
    postgres.execute(
        SOURCE,
        "CREATE TABLE watched (id INTEGER)",
        f"CREATE FUNCTION copy_late() RETURNS trigger LANGUAGE plpgsql AS '{function}'",
        "CREATE CONSTRAINT TRIGGER late AFTER INSERT ON watched INITIALLY DEFERRED "
        "FOR EACH ROW EXECUTE FUNCTION copy_late()",
    )

    def apply(_transaction, statements):
        statements.execute("INSERT INTO watched VALUES (1)")

    with started(postgres.connect, apply) as database, ThreadPoolExecutor() as threads:
        with postgres.connect() as migration:
            migration.execute("SELECT pg_advisory_xact_lock(7)")
            applied = threads.submit(database.apply, transactions[0])
            until(lambda: ("advisory",) in postgres.sessions("wait_event"))
            migration.execute(REWRITE)
        applied.result()
    assert postgres.execute(ROWS) == [(1,), (7,)]


def test_the_marks_table_can_be_a_view(postgres, transactions):
    with started(postgres.connect):
        postgres.execute("ALTER TABLE waltz_marks RENAME TO marks", "CREATE VIEW waltz_marks AS TABLE marks")
    with started(postgres.connect) as database:
        assert database.apply_some(transactions) == 3
    assert postgres.execute("SELECT next_id FROM marks WHERE partition_id = 0") == [(3,)]
