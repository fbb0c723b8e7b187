"""Deadlines, Ctrl-C, cancellation and `close` end a wait for the database, and so does a silent connection."""

import asyncio
import contextlib
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import django.db
import pytest
import sqlalchemy

import waltz
import waltz.sqlalchemy

from ..runs import IS_LONG
from .layers import MARIADB, POSTGRES, UNTRIED, owning_in_django
from .relay import Relay

SILENCED = "SELECT 'silenced'"


def layers(chosen):
    return pytest.mark.parametrize(("name", "store"), chosen, indirect=["store"])


def few_unless_long(*few):
    return layers(POSTGRES + MARIADB if IS_LONG else few)


@pytest.fixture
def relay(store, monkeypatch):
    monkeypatch.setenv("PGSSLMODE", "disable")
    with contextlib.closing(Relay(store)) as relay:
        # This ends a wait that Waltz has failed to end.
        limit = threading.Timer(60, relay.close)
        limit.start()
        relay.trigger = b"silenced"
        yield relay
        assert limit.is_alive(), "a wait has hung"
        limit.cancel()


@pytest.fixture
def layer(relay, new_layer, name):
    return new_layer(name, relay.store)


@pytest.fixture
def no_probes(monkeypatch):
    """Only an interruption can then end a wait, so the tests need not measure times."""
    monkeypatch.setattr("waltz._sql.operation._SECONDS_BEFORE_PROBE", 3600)


def reading(layer, sql):
    async def decide(decision):
        async with layer.snapshot(decision) as query:
            return await query(sql)

    return decide


@layers(POSTGRES + MARIADB)
def test_the_timeout_ends_a_statement(no_probes, layer, relay):
    while not relay.triggered.is_set():
        with pytest.raises(waltz.TimedOut):
            layer.submit(reading(layer, SILENCED), timeout=0.3)
    assert layer.submit(reading(layer, "SELECT 1")).value == [(1,)]


@few_unless_long(("dbapi", "postgres"), ("sqlalchemy", "mariadb"), ("django", "postgres"), ("asyncpg", "postgres"))
def test_the_timeout_ends_beginning_and_connecting(no_probes, layer, relay):
    layer.submit(reading(layer, "SELECT 1"))
    relay.silences_new = True
    relay.silence_until_closed()
    for _ in range(2):
        with pytest.raises(waltz.TimedOut):
            layer.submit(reading(layer, "SELECT 1"), timeout=0.3)


def test_a_connection_that_comes_after_the_timeout_serves_the_next_decision(client, postgres):
    permits = threading.Semaphore(2)  # The constructor connects twice.

    def connect():
        assert permits.acquire(timeout=30), "a further connection was opened"
        return postgres.connect()

    def decide(decision):
        with database.snapshot(decision):
            pass

    with contextlib.closing(waltz.Database(connect, print, **UNTRIED)) as database:
        client.flush()
        with pytest.raises(waltz.TimedOut):
            client.submit(0, decide, timeout=0.3)
        permits.release()
        client.submit(0, decide, timeout=20)


@pytest.mark.parametrize("name", ["dbapi", "sqlalchemy"])
def test_the_timeout_ends_a_wait_for_the_pool(cluster, postgres, name):
    if name == "dbapi":
        database = waltz.Database(postgres.connect, print, pool_size=2, patience=60, **UNTRIED)
    else:
        limits = {"pool_size": 1, "max_overflow": 0, "pool_timeout": 60}
        engine = sqlalchemy.create_engine("postgresql+psycopg://", creator=postgres.connect, **limits)
        database = waltz.sqlalchemy.Database(engine, print, owned_tables=["unused"], **UNTRIED)

    def decide(decision):
        with database.snapshot(decision):
            pass

    with contextlib.closing(database), waltz.connect(cluster, callbacks=database) as client:
        client.flush()
        with ThreadPoolExecutor() as threads, database.snapshot(), pytest.raises(waltz.TimedOut):
            threads.submit(client.submit, 0, decide, timeout=0.3).result(30)
        client.submit(0, decide)


@layers([layer for layer in POSTGRES + MARIADB if not layer[0].startswith("async")])
@pytest.mark.parametrize("trigger", [b"silenced", b"REPEATABLE READ"], ids=["statement", "begin"])
def test_ctrl_c_ends_a_wait(no_probes, layer, relay, trigger):
    def press():
        if relay.triggered.wait(60):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    relay.trigger = trigger
    # A process that a shell starts in the background ignores the signal.
    former = signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Thread(target=press).start()
    with pytest.raises(KeyboardInterrupt):
        layer.submit(reading(layer, SILENCED))
    signal.signal(signal.SIGINT, former)
    assert layer.submit(reading(layer, "SELECT 1")).value == [(1,)]
    assert signal.set_wakeup_fd(-1) == -1


@layers([layer for layer in POSTGRES + MARIADB if layer[0].startswith("async")])
def test_cancellation_ends_a_wait(no_probes, layer, relay):
    async def cancel():
        task = asyncio.create_task(layer.client.submit(0, reading(layer, SILENCED)))
        await asyncio.to_thread(relay.triggered.wait, 60)
        task.cancel()
        await asyncio.wait([task])
        return task.cancelled()

    assert layer.call(cancel)


@few_unless_long(("django", "postgres"), ("async", "mariadb"))
def test_closing_ends_a_wait_of_apply(no_probes, layer, relay, client, caplog):
    client.append(0, SILENCED, event="sql")
    assert relay.triggered.wait(60)
    layer.call(layer.client.close)
    assert "failed to apply" not in caplog.text


@layers([("sqlalchemy", "postgres"), ("django", "postgres"), ("dbapi", "postgres")])
def test_the_timeout_ends_a_stream_of_rows(no_probes, layer, relay, name):
    def decide(decision):
        with layer.database.snapshot(decision) as session:
            if name == "sqlalchemy":
                return list(session.execute(sqlalchemy.text("SELECT 1").execution_options(yield_per=1)))
            if name == "django":
                with django.db.connection.chunked_cursor() as cursor:
                    cursor.execute("SELECT 1")
                    return list(cursor)
            with session.execute("SELECT 1").copy("COPY (SELECT 1 FETCH FIRST ROW ONLY) TO STDOUT") as copy:
                copy.set_types(["integer"])
                return list(copy.rows())

    assert layer.client.submit(0, decide).value == [(1,)]
    relay.trigger = b"FETCH"
    with pytest.raises(waltz.TimedOut):
        layer.client.submit(0, decide, timeout=0.3)


@few_unless_long(("psycopg2", "postgres"))
def test_a_statement_that_has_timed_out_does_not_stay_on_the_server(layer, store, until):
    is_postgres = store.kind == "postgres"
    store.execute(f"CREATE TABLE {store.name} (id INTEGER)")
    read = f"SELECT * FROM {store.name}"
    running = (
        "pg_stat_activity WHERE state = 'active' AND query"
        if is_postgres
        else "information_schema.processlist WHERE info"
    )
    with contextlib.closing(store.connect()) as migration:
        migration.cursor().execute(f"LOCK TABLE {store.name} {'' if is_postgres else 'WRITE'}")
        with pytest.raises(waltz.TimedOut):
            layer.submit(reading(layer, read), timeout=0.5)
        until(lambda: not store.execute(f"SELECT 1 FROM {running} = '{read}'"))


@few_unless_long(("sqlalchemy", "postgres"))
def test_a_decision_without_a_timeout_gets_a_new_connection(layer, relay):
    layer.submit(reading(layer, "SELECT 1"))
    relay.silence_until_closed()
    assert layer.submit(reading(layer, "SELECT 1")).value == [(1,)]


@pytest.mark.long
@layers([("django", "postgres"), ("django", "mariadb")])
def test_a_long_statement_of_a_hook_is_not_abandoned(layer, store, transactions):
    finished = []

    def hook():
        django.db.connection.cursor().execute("SELECT pg_sleep(12)" if store.kind == "postgres" else "DO SLEEP(12)")
        finished.append(True)

    layer.client.close()
    store.execute("UPDATE waltz_marks SET next_id = 0 WHERE partition_id = 0")
    with owning_in_django("unused"):
        database = waltz.django.Database(lambda _: django.db.transaction.on_commit(hook), **UNTRIED)
    with contextlib.closing(database):
        database.apply(transactions[0])
    assert finished


UNDER_GEVENT = """
from gevent import monkey
monkey.patch_all()
import sys, psycopg2, pymysql, waltz, waltz.testing

def decide(decision):
    with database.snapshot(decision) as rows:
        return rows.execute("SELECT 'silenced'").fetchone()[0]

database = waltz.Database(lambda: {connect}, print, events=["*"], trials=False)
with waltz.testing.TestCluster(checks=False) as cluster, waltz.connect(cluster, callbacks=database) as client:
    print(client.submit(0, decide).value)
"""


@pytest.mark.parametrize("store", ["postgres", "mariadb"], indirect=True)
def test_a_silent_connection_is_abandoned_under_gevent(run_program, relay, store):
    """psycopg2 blocks all greenlets, and PyMySQL uses gevent's sockets."""
    url = relay.store.url
    connect = f"pymysql.connect(host='127.0.0.1', port={url.port}, user={url.username!r}, database={store.name!r})"
    if store.kind == "postgres":
        connect = f"psycopg2.connect({relay.store.conninfo!r})"
    output, errors = run_program(UNDER_GEVENT.format(connect=connect))
    assert relay.triggered.is_set() and output == "silenced\n" and "Traceback" not in errors


IMPORTS_ITSELF = """
import sys, psycopg, waltz
CONNINFO = sys.argv[1]

def connect():
    import service
    return psycopg.connect(service.CONNINFO)

waltz.Database(connect, print, events=["*"], trials=False)
"""


def test_connect_can_import_the_module_that_creates_the_database(run_program, postgres, tmp_path):
    (tmp_path / "service.py").write_text(IMPORTS_ITSELF)
    run_program("import service", postgres.conninfo)
