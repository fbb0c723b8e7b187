"""Trials in every database layer: how decisions borrow the trial's connection, and how they lose it."""

import asyncio
import contextlib
import contextvars
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import waltz
import waltz.opentelemetry
import waltz.testing
from waltz._support.functions import resolved

from .layers import MARIADB, POSTGRES, SQLITE, UNCONTENDED

TABLE = "CREATE TABLE numbers (n INTEGER PRIMARY KEY)"
OWNED = ["numbers", "children"]
COUNT = "SELECT count(*) FROM numbers"
ENDLESS = {
    "postgres": "SELECT pg_sleep(300)",
    "mariadb": "SELECT SLEEP(300)",
    "sqlite": "WITH r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 1e9) SELECT count(*) FROM r",
}
FRAMEWORKS = [(name, "postgres") for name in ("dbapi", "sqlalchemy", "django", "async")]


def on(layers):
    return pytest.mark.parametrize(("name", "store"), layers, indirect=["store"])


@pytest.fixture
def layer(new_layer, name, store):
    store.execute(TABLE)
    options = {} if name in ("dbapi", "psycopg2") else {"owned_tables": OWNED}
    return new_layer(name, store, trials=True, **options)


def appending(sql):
    async def decide(decision):
        decision.append(sql, event="sql")

    return decide


def counting(layer):
    """A decision without a useful lock, whose row is a duplicate unless it has seen all earlier decisions."""

    async def decide(decision):
        async with layer.snapshot(decision) as query:
            [(count,)] = await query(COUNT)
        decision.append(f"INSERT INTO numbers VALUES ({count})", event="sql", read_locks=UNCONTENDED)
        return count

    return decide


def outcomes(layer, decisions):
    with ThreadPoolExecutor(len(decisions)) as threads:
        calls = [threads.submit(layer.submit, decide) for decide in decisions]
    return [call.exception() or call.result().value for call in calls]


def is_integrity_error(error, name):
    packages = {"dbapi": ("psycopg", "pymysql", "sqlite3"), "psycopg2": "psycopg2", "django": "django"}
    [kind] = [base for base in type(error).__mro__ if base.__name__ == "IntegrityError"]
    return kind.__module__.startswith(packages.get(name, "sqlalchemy"))


@on(POSTGRES + MARIADB + SQLITE)
def test_decisions_see_each_other_and_fail_alone(layer, name, store):
    def querying(sql):
        async def decide(decision):
            async with layer.snapshot(decision) as query:
                await query(sql)

        return decide

    good, bad = counting(layer), appending("INSERT INTO numbers VALUES (-1), (-1)")
    failing = [bad, querying("DELETE FROM numbers"), querying("SELECT missing FROM numbers")]
    results = outcomes(layer, [*[good] * 4, *failing, *[good] * 4])
    duplicate, write, wrong = results[4:7]
    assert sorted(results[:4] + results[7:]) == list(range(8))
    assert is_integrity_error(duplicate, name)
    assert "read-only" in str(write)
    assert "missing" in str(wrong)
    assert store.execute(COUNT) == [(8,)]
    assert layer.call(layer.client.end_of, 0) == 7


@on(FRAMEWORKS)
def test_a_traced_trial_commits_the_transaction_in_which_it_has_decided(layer, store):
    async def decide(decision):
        async with layer.snapshot(decision) as query:
            [(transaction,)] = await query("SELECT txid_current()")
        labels = {"traceparent": f"00-{'1' * 32}-{'2' * 16}-01"}
        decision.append(
            "INSERT INTO numbers VALUES (txid_current())", event="sql", labels=labels, read_locks=UNCONTENDED
        )
        return transaction

    provider, spans = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(spans))
    waltz.opentelemetry.instrument(provider)
    try:
        # A trial rolls back if the log is slow to answer, so this allows several.
        assert any((layer.submit(decide).value,) in store.execute("SELECT n FROM numbers") for _ in range(5))
    finally:
        waltz.opentelemetry.uninstrument()
    assert "messaging.message.id" not in spans.get_finished_spans()[0].attributes


@on([*FRAMEWORKS, ("asyncpg", "postgres")])
def test_a_deferred_constraint_raises_the_exception_of_the_framework(layer, name, store):
    store.execute("CREATE TABLE children (n INTEGER REFERENCES numbers DEFERRABLE INITIALLY DEFERRED)")
    [error] = outcomes(layer, [appending("INSERT INTO children VALUES (7)")])
    assert is_integrity_error(error, name)
    assert layer.submit(counting(layer)).id == 0


@on([("dbapi", "postgres")])
def test_a_setting_that_a_function_makes_ends_with_its_decision(layer, store):
    store.execute("CREATE FUNCTION enter() RETURNS text LANGUAGE sql AS $$SELECT set_config('app.n', '7', true)$$")

    async def decide(decision):
        async with layer.snapshot(decision) as query:
            await query("SELECT * FROM enter()")
        decision.append(
            "INSERT INTO numbers SELECT concat(1, current_setting('app.n', true))::int",
            event="sql",
            read_locks=UNCONTENDED,
        )

    layer.submit(decide)
    assert store.execute("SELECT n FROM numbers") == [(1,)]


AUDIT = {
    "postgres": [
        "CREATE TABLE audit (id serial)",
        "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS"
        " $$BEGIN INSERT INTO audit DEFAULT VALUES; RETURN NULL; END$$",
        "CREATE TRIGGER note AFTER UPDATE ON numbers EXECUTE FUNCTION note()",
    ],
    "mariadb": [
        "CREATE TABLE audit (id serial)",
        "CREATE TRIGGER note AFTER UPDATE ON numbers FOR EACH ROW INSERT INTO audit VALUES ()",
    ],
    "sqlite": [
        "CREATE TABLE audit (id INTEGER PRIMARY KEY)",
        "CREATE TRIGGER note AFTER UPDATE ON numbers BEGIN INSERT INTO audit VALUES (NULL); END",
    ],
}


def shares_trials(layer, store, update="UPDATE numbers SET n = n + 1"):
    """Whether any of eight concurrent decisions sees an uncommitted update."""
    store.execute("DELETE FROM numbers", "INSERT INTO numbers VALUES (0)")

    async def decide(decision):
        async with layer.snapshot(decision) as query:
            rows = await query("SELECT n FROM numbers")
        decision.append(update, event="sql", read_locks=UNCONTENDED)
        with lock:
            committed.execute("SELECT n FROM numbers")
            return rows != list(committed.fetchall())

    # A trial takes decisions for only 100 ms, which a busy machine can need to open a connection.
    options = {"check_same_thread": False} if store.kind == "sqlite" else {}
    with contextlib.closing(store.connect(autocommit=True, **options)) as connection:
        committed, lock = connection.cursor(), threading.Lock()
        results = outcomes(layer, [decide] * 8)
    assert set(results) <= {True, False}, results
    return any(results)


@pytest.fixture
def audited(new_layer, name, store):
    store.execute(TABLE)
    return new_layer(name, store, trials=True, generated_columns=["audit.id"])


@on([("dbapi", kind) for kind in AUDIT])
def test_no_decision_sees_an_uncommitted_key_that_a_trigger_has_drawn(audited, store, until):
    until(lambda: shares_trials(audited, store))
    store.execute(*AUDIT[store.kind])
    assert not shares_trials(audited, store)


@on([("dbapi", "mariadb")])
def test_no_decision_sees_an_uncommitted_key_that_a_stored_function_has_drawn(audited, store):
    body = "BEGIN INSERT INTO audit VALUES (); RETURN LAST_INSERT_ID(); END"
    store.execute(AUDIT["mariadb"][0], f"CREATE FUNCTION draw() RETURNS INT DETERMINISTIC {body}")
    assert not shares_trials(audited, store, "UPDATE numbers SET n = draw()")


@on([*POSTGRES, ("dbapi", "mariadb"), *SQLITE])
def test_a_decision_is_evicted_in_the_middle_of_a_statement(layer, store):
    has_begun, timeout = threading.Event(), 0.15

    async def decide(decision):
        async with layer.snapshot(decision) as query:
            has_begun.set()
            await query(ENDLESS[store.kind])

    while not has_begun.is_set():
        with pytest.raises(waltz.TimedOut):
            layer.submit(decide, timeout=timeout)
        timeout *= 2
    assert layer.submit(counting(layer), timeout=50).id == 0


@on([*FRAMEWORKS, ("dbapi", "sqlite")])
def test_an_evicted_decision_cannot_use_the_connection_any_more(layer):
    has_begun, may_go_on, seen = threading.Event(), threading.Event(), []

    async def slow(decision):
        async with layer.snapshot(decision) as query:
            has_begun.set()
            await layer.blocking(may_go_on.wait, 50)
            seen.append(await query(COUNT))

    with ThreadPoolExecutor() as threads:
        call = threads.submit(layer.submit, slow)
        assert has_begun.wait(50)
        # A waiting call with a short timeout hastens the eviction.
        with contextlib.suppress(waltz.TimedOut, waltz.InDoubt):
            layer.submit(counting(layer), timeout=0.4)
        assert layer.submit(counting(layer)).applied
        may_go_on.set()
    assert isinstance(call.exception(), waltz.TimedOut)
    assert not seen


@on([("dbapi", "sqlite"), ("async", "sqlite")])
def test_nested_waits_fail_at_once(layer):
    client = layer.client

    async def decide(_):
        for call, *arguments in (
            (client.submit, 0, id),
            (client.append, 0, ""),
            (client.flush,),
            (client.wait_applied, 0, 9),
        ):
            with pytest.raises(waltz.WouldDeadlock):
                await resolved(call(*arguments))
        return "refused"

    assert layer.submit(decide).value == "refused"


@on([("asyncpg", "postgres")])
def test_concurrent_snapshots_of_a_decision_take_turns_on_the_trial(layer):
    async def session(decision):
        async with layer.snapshot(decision) as query:
            return await query("SELECT pg_backend_pid()")

    async def decide(decision):
        return await asyncio.gather(session(decision), session(decision), session(None))

    first, second, third = layer.submit(decide).value
    assert first == second == third


def insert(transaction, rows):
    rows.execute(f"INSERT INTO numbers VALUES ({int(transaction.data)})")


@contextlib.contextmanager
def service(store, cluster, threads=4, **options):
    database = waltz.Database(store.connect, insert, tables=TABLE, events=["*", waltz.ERASED], **options)
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database, threads=threads) as client:
        yield database, client


def test_a_decision_keeps_its_thread_and_context_and_loses_its_cursors(sqlite, cluster):
    tenant = contextvars.ContextVar("tenant")
    tenant.set("a")

    def decide(decision):
        with database.snapshot(decision) as rows:
            return threading.get_ident(), tenant.get(), rows, rows.execute("SELECT * FROM waltz_marks")

    with service(sqlite, cluster) as (database, client):
        thread, seen, rows, cursor = client.submit(0, decide).value
        assert (thread, seen) == (threading.get_ident(), "a")
        for use in cursor.fetchall, lambda: rows.execute(COUNT):
            with pytest.raises(waltz.DatabaseError, match="is over"):
                use()


@pytest.mark.parametrize("threads", [1, 2])
def test_trials_of_more_partitions_than_threads_or_connections_all_finish(postgres, cluster, threads):
    def submit(number):
        def decide(decision):
            with database.snapshot(decision) as rows:
                rows.execute(COUNT)
            decision.append(str(number), read_locks=UNCONTENDED)

        return client.submit(number % 4, decide, timeout=50).applied

    with service(postgres, cluster, threads, pool_size=2) as (database, client), ThreadPoolExecutor(12) as callers:
        assert all(callers.map(submit, range(24)))


def test_slow_trials_leave_a_thread_for_other_partitions(postgres, cluster):
    together = threading.Barrier(3, timeout=50)
    with (
        service(postgres, cluster, threads=2, independent_partitions=True) as (_, client),
        ThreadPoolExecutor(3) as callers,
    ):
        client.flush()
        turns = callers.map(lambda partition: client.submit(partition, lambda _: together.wait()).value, range(3))
        assert sorted(turns) == [0, 1, 2]


@pytest.mark.parametrize("suffix", ["", "-keys"])
def test_a_decision_stores_a_key_also_in_the_file_of_its_trial(sqlite, cluster, suffix):
    keys, executions = waltz.SqlKeyStore(lambda: sqlite3.connect(sqlite.name + suffix)), []

    def decide(decision):
        executions.append(decision)
        with database.snapshot(decision) as rows:
            encrypted = vault.encrypt("person", "secret")
            decision.append(str(rows.execute(COUNT).fetchone()[0]), read_locks=UNCONTENDED)
        return encrypted

    with service(sqlite, cluster) as (database, client):
        vault = waltz.Vault(client, keys)
        assert vault.decrypt(client.submit(0, decide).value) == b"secret"
    assert len(executions) == (1 if suffix else 2)
    assert sqlite.execute(COUNT) == [(1,)]


@on([("dbapi", "postgres"), ("async", "postgres")])
def test_closing_the_client_ends_a_trial_whose_decision_hangs(layer, store):
    has_begun = threading.Event()

    async def decide(decision):
        async with layer.snapshot(decision) as query:
            has_begun.set()
            await query(ENDLESS["postgres"])

    with ThreadPoolExecutor() as threads:
        call = threads.submit(layer.submit, decide)
        assert has_begun.wait(50)
        layer.call(layer.client.close)
        assert isinstance(call.exception(50), waltz.WaltzError)
    store.execute("SET lock_timeout = '50s'", "SELECT * FROM waltz_marks FOR UPDATE")


def test_settings_that_would_bypass_trials_are_refused(sqlite, cluster, client):
    class Overriding(waltz.Database):
        def apply_some(self, ready):
            return super().apply_some(ready)

    def decide(decision):
        with database.snapshot(decision):
            pass

    for name in None, "":
        with pytest.raises(ValueError, match="name of the service"):
            waltz.Database(sqlite.connect, insert, trials=name, events=["*"])
    with contextlib.closing(Overriding(sqlite.connect, insert, trials="test", events=["*"])) as database:
        with pytest.raises(TypeError, match=r"apply_some.*trials=False"):
            waltz.connect(cluster, callbacks=database)
        with pytest.raises(waltz.DatabaseError, match="not a wrapper"):
            client.submit(0, decide)
        decide(waltz.testing.decision())


UNDER_GEVENT = """
from gevent import monkey
monkey.patch_all()
import importlib, sys, gevent, waltz, waltz.testing

def apply(transaction, rows):
    rows.execute(f"INSERT INTO numbers VALUES ({int(transaction.data)})")

def count(decision):
    with database.snapshot(decision) as rows:
        (seen,) = rows.execute("SELECT count(*) FROM numbers").fetchone()
        gevent.sleep(0)
    decision.append(str(seen), read_locks=[waltz.Lock("nothing", 0)])

for driver, place in zip(map(importlib.import_module, ["sqlite3", "psycopg"]), sys.argv[2:]):
    database = waltz.Database(lambda: driver.connect(place), apply, tables=sys.argv[1], events=["*"])
    with waltz.testing.TestCluster(checks=False) as cluster, waltz.connect(cluster, callbacks=database) as client:
        gevent.joinall([gevent.spawn(client.submit, 0, count) for _ in range(12)], raise_error=True)
"""


def test_greenlets_share_a_trial(run_program, sqlite, postgres):
    run_program(UNDER_GEVENT, TABLE, sqlite.name, postgres.conninfo)
    assert sqlite.execute(COUNT) == postgres.execute(COUNT) == [(12,)]


WITH_BLOCKING_DRIVER = """
from gevent import monkey
monkey.patch_all()
import logging, sys, gevent, psycopg2, waltz, waltz.testing

def apply(transaction, rows):
    rows.execute(f"INSERT INTO numbers VALUES ({int(transaction.data)})")

def insert(number):
    def decide(decision):
        gevent.sleep(0.01)
        decision.append(str(number))

    client.submit(number % 4, decide)

warnings = []
logging.getLogger("waltz").addFilter(lambda record: warnings.append(record.getMessage()))
database = waltz.Database(lambda: psycopg2.connect(sys.argv[2]), apply, tables=sys.argv[1], events=["*"])
with waltz.testing.TestCluster(4, checks=False) as cluster, waltz.connect(cluster, callbacks=database) as client:
    gevent.joinall([gevent.spawn(insert, number) for number in range(12)], raise_error=True)
assert not [text for text in warnings if "waits for another database session" in text], warnings
"""


def test_greenlets_take_turns_although_their_driver_blocks(run_program, postgres):
    run_program(WITH_BLOCKING_DRIVER, TABLE, postgres.conninfo)
    assert postgres.execute(COUNT) == [(12,)]


def test_a_promise_of_independent_partitions_is_not_read_from_a_text(sqlite):
    with pytest.raises(TypeError, match="takes True or False, not 'false'"):
        waltz.Database(sqlite.connect, insert, trials="test", independent_partitions="false", events=["*"])


def test_a_decision_reads_a_blob_of_sqlite_and_is_refused_a_backup(sqlite, cluster):
    sqlite.execute("CREATE TABLE files (data BLOB)")
    sqlite.execute("INSERT INTO files VALUES (x'0102')")

    def decide(decision):
        with database.snapshot(decision) as rows:
            connection = rows.execute("SELECT 1").connection
            with pytest.raises(waltz.DatabaseError, match="outside of the decision"):
                connection.backup(None)
            with connection.blobopen("files", "data", 1, readonly=True) as blob:
                return len(blob), blob[1], blob.read()

    with service(sqlite, cluster) as (database, client):
        assert client.submit(0, decide).value == (2, 2, b"\x01\x02")
