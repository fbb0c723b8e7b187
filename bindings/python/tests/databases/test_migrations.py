"""No outcome of a decision or job counts if a migration has invalidated its snapshot."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pymysql
import pytest
import sqlalchemy
from pymysql.cursors import SSCursor

import waltz

from .layers import MARIADB, POSTGRES

TABLE = "CREATE TABLE accounts (balance INTEGER)", "INSERT INTO accounts VALUES (7)"
READ = "SELECT balance FROM accounts"
REWRITE = {
    "postgres": "ALTER TABLE accounts ALTER balance TYPE bigint",
    "mariadb": "ALTER TABLE accounts MODIFY balance BIGINT",
}

all_layers = pytest.mark.parametrize(("name", "store"), POSTGRES + MARIADB, indirect=["store"])
postgres_layers = pytest.mark.parametrize(("name", "store"), POSTGRES, indirect=["store"])
streaming_layers = pytest.mark.parametrize(
    ("name", "store"), [("dbapi", "mariadb"), ("sqlalchemy", "mariadb")], indirect=["store"]
)


@pytest.fixture
def layer(new_layer, name, store):
    store.execute(*TABLE)
    return new_layer(name, store)


@pytest.fixture
def rewrite_once(store):
    """Older snapshots then see an empty table on PostgreSQL, and get the error 1412 on MariaDB."""
    statements = iter([REWRITE[store.kind]])
    return lambda: store.execute(*statements)


@contextlib.contextmanager
def held(store, alter, until):
    """Keeps an `ALTER` open until another session waits for it."""

    def commit():
        with connection:
            waits = f"{connection.info.backend_pid} = ANY(pg_blocking_pids(pid))"
            until(lambda: store.execute(f"SELECT 1 FROM pg_stat_activity WHERE {waits}"))

    connection = store.connect()
    connection.execute(alter)
    with ThreadPoolExecutor() as threads:
        committed = threads.submit(commit)
        yield
        committed.result()


@postgres_layers
@pytest.mark.parametrize("outcome", ["declines", "raises", "swallows"])
def test_a_decision_that_waits_for_a_migration_runs_again(layer, store, until, outcome):
    async def decide(decision):
        with contextlib.suppress(Exception if outcome == "swallows" else ()):
            async with layer.snapshot(decision) as query:
                if not (rows := await query(READ)) and outcome == "raises":
                    raise LookupError("no such account")
        return rows

    with held(store, REWRITE["postgres"], until):
        assert layer.submit(decide).value == [(7,)]


@postgres_layers
@pytest.mark.parametrize("outcome", ["raises", "swallows"])
def test_a_job_that_waits_for_a_migration_runs_again_without_failing(layer, client, store, until, outcome):
    async def handle(job):
        with contextlib.suppress(Exception if outcome == "swallows" else ()):
            async with layer.snapshot(job) as query:
                job.append(str((await query(READ))[0][0]), event="read", read_locks=[waltz.Lock("rows", 0)])

    layer.start_worker(handle, events=["job"], attempts=1)
    with held(store, REWRITE["postgres"], until):
        client.append(0, "", event="job")
        layer.call(layer.client.wait_for_jobs, timeout=60)
    assert [one.data for one in client.history(0, waltz.Match(["read"])).transactions] == [b"7"]


@all_layers
@pytest.mark.parametrize("catches", [(), Exception], ids=["raises", "catches"])
def test_a_decision_runs_again_after_a_rewrite_since_its_snapshot(layer, rewrite_once, catches):
    async def decide(decision):
        async with layer.snapshot(decision) as query:
            rewrite_once()
            with contextlib.suppress(catches):
                return await query(READ)

    assert layer.submit(decide).value == [(7,)]


@all_layers
def test_a_snapshot_that_is_left_open_is_validated(layer, rewrite_once):
    blocks = contextlib.AsyncExitStack()

    async def decide(decision):
        query = await blocks.enter_async_context(layer.snapshot(decision))
        rewrite_once()
        return await query(READ)

    try:
        assert layer.submit(decide).value == [(7,)]
    finally:
        layer.call(blocks.aclose)


@pytest.mark.parametrize(("name", "store"), [("dbapi", "postgres")], indirect=["store"])
@pytest.mark.parametrize("passes_decision", [True, False])
def test_a_snapshot_in_a_dropped_generator_is_validated(layer, rewrite_once, passes_decision):
    def read(decision):
        with layer.database.snapshot(decision if passes_decision else None) as rows:
            rows.execute("SELECT 1")
            rewrite_once()
            yield rows.execute(READ).fetchall()

    assert layer.client.submit(0, lambda decision: next(read(decision))).value == [(7,)]


@pytest.mark.parametrize(("name", "store"), [("dbapi", "postgres")], indirect=["store"])
def test_a_snapshot_that_another_thread_keeps_open_fails_the_decision(layer):
    with (
        contextlib.ExitStack() as blocks,
        ThreadPoolExecutor() as threads,
        pytest.raises(waltz.DatabaseError, match="still open"),
    ):
        layer.client.submit(0, lambda it: threads.submit(blocks.enter_context, layer.database.snapshot(it)).result())


@postgres_layers
def test_a_table_that_was_read_after_a_savepoint_is_validated(layer, rewrite_once):
    async def decide(decision):
        async with layer.snapshot(decision) as query:
            rewrite_once()
            await query("SAVEPOINT attempt")
            rows = await query(READ)
            await query("ROLLBACK TO SAVEPOINT attempt")
            return rows

    assert layer.submit(decide).value == [(7,)]


@all_layers
def test_a_snapshot_without_a_decision_fails(layer, store, rewrite_once):
    async def read():
        async with layer.snapshot() as query:
            await query("SELECT * FROM waltz_marks")
            rewrite_once()
            await query(READ)

    with pytest.raises(Exception, match="1412" if store.kind == "mariadb" else None) as raised:
        layer.call(read)
    assert isinstance(raised.value, waltz.StaleSnapshot) == (store.kind == "postgres")


@all_layers
def test_the_error_of_a_wrong_statement_reaches_the_caller(layer):
    async def decide(decision):
        async with layer.snapshot(decision) as query:
            await query("SELECT * FROM missing")

    with pytest.raises(Exception, match="missing") as raised:
        layer.submit(decide)
    assert not isinstance(raised.value, waltz.WaltzError)


@pytest.mark.parametrize(("name", "store"), [("dbapi", "postgres"), ("asyncpg", "postgres")], indirect=["store"])
def test_a_decision_runs_again_after_its_cached_plan_is_refused(layer, rewrite_once):
    async def decide(decision):
        async with layer.snapshot(decision) as query:
            # psycopg prepares a statement after five executions.
            return [await query(READ) for _ in range(7)][-1]

    layer.submit(decide)
    rewrite_once()
    assert layer.submit(decide).value == [(7,)]


def test_the_wallet_accepts_an_idempotency_key_once(cluster, postgres, monkeypatch, until):
    url = postgres.url._replace(scheme="postgresql+psycopg", query=f"options=-csearch_path%3D{postgres.name}").geturl()
    monkeypatch.setenv("DATABASE_URL", url)
    monkeypatch.setenv("KEYS_URL", url)
    monkeypatch.syspath_prepend(Path(__file__).parents[4] / "examples")
    from wallet import api, service

    async def main():
        deposit = api.Deposit(payee="ada", cents=5)
        async with await waltz.connect_async(cluster, callbacks=service.database) as service.client:
            # The service's timeout should not have to cover the creation of its tables.
            await service.client.flush()
            first = await api.deposit("EUR", "key", deposit)
            with held(postgres, "ALTER TABLE payments ADD sample float DEFAULT random()", until):
                assert await api.deposit("EUR", "key", deposit) == first
        await service.database.close()

    asyncio.run(main())
    assert postgres.execute("SELECT cents FROM accounts") == [(5,)]


@pytest.mark.parametrize(("name", "store"), MARIADB, indirect=["store"])
@pytest.mark.parametrize(
    "migration",
    [
        ["RENAME TABLE accounts TO old, copy TO accounts", "INSERT INTO accounts VALUES (7, 8)"],
        ["ALTER TABLE accounts ADD cents INTEGER, ALGORITHM=INSTANT", "UPDATE accounts SET cents = 8"],
    ],
    ids=["rename", "column"],
)
def test_a_migration_that_already_waits_for_its_lock_repeats_the_decision(layer, store, until, migration):
    async def decide(decision):
        async with layer.snapshot(decision) as query:
            blocker.rollback()
            migrated.result()
            return await query("SELECT * FROM accounts")

    store.execute("CREATE TABLE copy (balance INTEGER, cents INTEGER)")
    with ThreadPoolExecutor() as threads, contextlib.closing(store.connect()) as blocker:
        blocker.cursor().execute(READ)
        migrated = threads.submit(store.execute, *migration)
        waits = "db = DATABASE() AND state LIKE '%metadata lock'"
        until(lambda: store.execute(f"SELECT 1 FROM information_schema.processlist WHERE {waits}"))
        assert layer.submit(decide).value == [(7, 8)]


@contextlib.contextmanager
def before_second_row(session, subquery):
    """Yields an unbuffered cursor of PyMySQL whose next row evaluates the subquery."""
    query = f"SELECT IF(n = 1, 0, ({subquery})) FROM (SELECT 1 AS n UNION ALL SELECT 2) AS numbers"
    if type(session) is waltz.Statements:
        with session.execute("SELECT 1").connection.cursor(SSCursor) as cursor:
            cursor.execute(query)
            cursor.fetchone()
            yield cursor
    else:
        with session.execute(sqlalchemy.text(query), execution_options={"stream_results": True}) as result:
            result.fetchone()
            yield result.cursor


@streaming_layers
def test_the_guard_sees_an_error_that_only_an_iterator_reports(layer):
    with layer.database.snapshot() as session, before_second_row(session, "SELECT 1 UNION SELECT n") as cursor:
        with pytest.raises(pymysql.Error, match="more than 1 row") as raised:
            list(cursor.fetchall_unbuffered())
        assert cursor._guard.last_error is raised.value


@streaming_layers
@pytest.mark.parametrize("catches", [(), Exception], ids=["raises", "catches"])
def test_a_decision_runs_again_if_only_an_iterator_reports_the_rewrite(layer, store, until, catches):
    """The `ALTER` begins before the snapshot. On MySQL, the iterator's error 1412 is then the only sign of it."""

    def decide(decision):
        with layer.database.snapshot(decision) as session:
            blocker.rollback()
            altered.result()
            # `RAND` keeps the server from reading the table earlier.
            with contextlib.suppress(catches), before_second_row(session, f"{READ} WHERE balance > RAND()") as cursor:
                return list(cursor.fetchall_unbuffered())

    waiting = f"SELECT 1 FROM information_schema.processlist WHERE db = '{store.name}' AND state LIKE '%metadata lock'"
    with ThreadPoolExecutor() as threads, store.connect() as blocker:
        blocker.cursor().execute(READ)
        altered = threads.submit(store.execute, REWRITE["mariadb"])
        until(lambda: store.execute(waiting))
        assert layer.client.submit(0, decide).value == [(7,)]
