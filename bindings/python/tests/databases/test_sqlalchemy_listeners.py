"""`waltz.sqlalchemy` with the listeners that applications register on their engines and sessions."""

import asyncio
import contextlib

import pytest
from sqlalchemy import create_engine, event, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import sessionmaker

import waltz
from waltz.sqlalchemy import AsyncDatabase, Database

from .layers import UNTRIED

OPTIONS = UNTRIED | {"owned_tables": ["applied"]}
QUERY = "SELECT count(*) FROM applied"
EVENTS = ["connect", "checkout", "engine_connect", "begin"]


def engine_of(store):
    store.execute("CREATE TABLE applied (id INTEGER, note VARCHAR(40))")
    if store.kind == "sqlite":
        return create_engine(f"sqlite:///{store.name}")
    driver = "postgresql+psycopg" if store.kind == "postgres" else "mysql+pymysql"
    return create_engine(f"{driver}://", creator=store.connect)


def run_on(engine, name, sql):
    """Registers a listener that executes a statement."""

    def on_driver_connection(connection, *_):
        with contextlib.closing(connection.cursor()) as cursor:
            cursor.execute(sql)

    def on_connection(connection):
        connection.exec_driver_sql(sql).close()

    event.listen(engine, name, on_driver_connection if name in ("connect", "checkout") else on_connection)


def insert(transaction, session):
    return session.execute(text(f"INSERT INTO applied (id) VALUES ({transaction.id})"))


@pytest.mark.parametrize("name", EVENTS)
def test_a_listener_may_run_a_query(store, transactions, name):
    engine = engine_of(store)
    run_on(engine, name, QUERY)
    with contextlib.closing(Database(engine, insert, **OPTIONS)) as database:
        database.position(0)
        assert database.apply_some(transactions[:2]) == 2
        with database.snapshot() as session:
            assert session.scalar(text(QUERY)) == 2
            database.apply(transactions[2])
            assert session.scalar(text(QUERY)) == 2
    assert store.execute(QUERY) == [(3,)]


@pytest.mark.parametrize("name", EVENTS)
def test_what_a_listener_sets_lasts_and_the_isolation_level_stays(postgres, transactions, name):
    settings = "current_setting('app.tenant') || ', ' || current_setting('transaction_isolation')"

    def apply(transaction, session):
        session.execute(text(f"INSERT INTO applied VALUES ({transaction.id}, {settings})"))

    engine = engine_of(postgres)
    run_on(engine, name, f"SELECT set_config('app.tenant', 'acme', {name == 'begin'})")
    with contextlib.closing(Database(engine, apply, **OPTIONS)) as database:
        database.position(0)
        database.apply_some(transactions)
        with database.snapshot() as session:
            assert session.scalar(text(f"SELECT {settings}")) == "acme, repeatable read"
    assert postgres.execute("SELECT note FROM applied") == [("acme, serializable",)] * 3


def test_a_listener_cannot_weaken_the_isolation_level(postgres):
    engine = engine_of(postgres)
    run_on(engine, "begin", "SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
    with contextlib.closing(Database(engine, insert, **OPTIONS)) as database, database.snapshot() as session:
        assert session.scalar(text("SHOW transaction_isolation")) == "repeatable read"


@pytest.mark.parametrize("driver", ["postgresql+asyncpg", "postgresql+psycopg", "mysql+aiomysql"])
def test_listeners_of_an_async_engine_may_run_queries(new_store, transactions, driver):
    store = new_store("mariadb" if driver == "mysql+aiomysql" else "postgres")
    store.execute("CREATE TABLE applied (id INTEGER)")
    url = store.url._replace(scheme=driver, query="")
    engine = create_async_engine((url._replace(path=store.name) if store.kind == "mariadb" else url).geturl())
    if store.kind == "postgres":
        run_on(engine.sync_engine, "checkout", f"SET search_path = {store.name}")
    for name in EVENTS[1:]:
        run_on(engine.sync_engine, name, QUERY)

    async def main():
        database = AsyncDatabase(engine, insert, **OPTIONS)
        await database.position(0)
        assert await database.apply_some(transactions) == 3
        async with database.snapshot() as session:
            assert await session.scalar(text(QUERY)) == 3
        await database.close()

    asyncio.run(main())


def test_before_commit_can_fail_its_transaction_and_does_not_run_in_a_snapshot(sqlite, transactions):
    sessions = sessionmaker()

    @event.listens_for(sessions, "before_commit")
    def check(session):
        if session.scalar(text(QUERY)) != 1:
            raise LookupError

    with contextlib.closing(Database(engine_of(sqlite), insert, sessions=sessions, **OPTIONS)) as database:
        with database.snapshot():
            pass
        assert database.apply_some(transactions) == 1
        with pytest.raises(LookupError):
            database.apply_some(transactions[1:])
    assert sqlite.execute(QUERY) == [(1,)]


def test_before_commit_cannot_commit(sqlite, transactions):
    sessions = sessionmaker()
    event.listen(sessions, "before_commit", lambda session: session.connection().commit())
    database = Database(engine_of(sqlite), insert, sessions=sessions, **OPTIONS)
    with contextlib.closing(database), pytest.raises(waltz.DatabaseError, match="commit"):
        database.apply_some(transactions)
    assert sqlite.execute(QUERY) == [(0,)]


def test_an_after_commit_listener_never_runs_and_is_reported_once(sqlite, transactions, caplog):
    def send_mail(_session):
        raise AssertionError

    def apply(transaction, session):
        # SQLAlchemy takes the release of a savepoint for a commit.
        with session.begin_nested():
            insert(transaction, session)

    sessions = sessionmaker()
    event.listen(sessions, "after_commit", send_mail)
    with contextlib.closing(Database(engine_of(sqlite), apply, sessions=sessions, **OPTIONS)) as database:
        database.position(0)
        assert database.apply_some(transactions) == 3
    assert caplog.text.count("send_mail does not run") == 1
