"""`waltz.sqlalchemy`: sessions stay inside Waltz's transaction, or fail loudly."""

import asyncio
import contextlib

import pytest
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from sqlalchemy import MetaData, String, create_engine, event, exc, func, select, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker

import waltz
from waltz.sqlalchemy import AsyncDatabase, Database, marks_table

from .layers import UNTRIED

OPTIONS = UNTRIED | {"owned_tables": ["entries"]}


class Base(DeclarativeBase):
    pass


class Entry(Base):
    __tablename__ = "entries"
    id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)
    data: Mapped[str] = mapped_column(String(20), default="")


@pytest.fixture
def new_engine():
    with contextlib.ExitStack() as engines:

        def create(store, **options):
            if store.kind == "sqlite":
                engine = create_engine(f"sqlite:///{store.name}", **options)
            else:
                driver = "postgresql+psycopg" if store.kind == "postgres" else "mysql+pymysql"
                engine = create_engine(f"{driver}://", **{"creator": store.connect, **options})
            engines.callback(engine.dispose)
            Base.metadata.create_all(engine)
            return engine

        yield create


@pytest.fixture
def engine(new_engine, store):
    return new_engine(store)


def then(action=None):
    """An `apply` that adds an entry, and calls `action` for the second transaction."""

    def apply(transaction, session):
        session.add(Entry(id=transaction.id, data=transaction.data.decode()))
        if transaction.id == 1 and action:
            action(session)

    return apply


def apply_all(database, transactions):
    with contextlib.closing(database):
        database.position(0)
        while transactions:
            transactions = transactions[database.apply_some(transactions) :]


def state(store):
    """The ids of the entries, and the stored `next_id`."""
    ids = [id for (id,) in store.execute("SELECT id FROM entries ORDER BY id")]
    return ids, store.execute("SELECT next_id FROM waltz_marks WHERE partition_id = 0")[0][0]


def test_savepoints_work_as_usual(store, engine, transactions):
    def use_savepoints(session):
        with pytest.raises(exc.IntegrityError), session.begin_nested():
            session.add_all([Entry(id=10), Entry(id=0)])
        with session.begin_nested():
            session.add(Entry(id=11))
        session.begin_nested()
        session.add(Entry(id=12))

    apply_all(Database(engine, then(use_savepoints), **OPTIONS), transactions)
    assert state(store) == ([0, 1, 2, 11, 12], 3)


def test_apply_together_gets_one_session(store, engine, transactions):
    def add_all(transactions, session):
        session.add_all(Entry(id=10 + one.id) for one in transactions)

    apply_all(Database(engine, then(), apply_together=add_all, **OPTIONS), transactions)
    assert state(store) == ([10, 11, 12], 3)


def test_a_failed_flush_fails_only_its_transaction(store, engine, transactions):
    with pytest.raises(exc.IntegrityError):
        apply_all(Database(engine, then(lambda session: session.add(Entry(id=0))), **OPTIONS), transactions)
    assert state(store) == ([0], 1)


def ignore_failed_flush(session):
    session.add(Entry(id=0))
    with contextlib.suppress(exc.IntegrityError):
        session.flush()


def ignore_refused_commit(session):
    session.flush()
    with contextlib.suppress(waltz.DatabaseError):
        session.connection().commit()


def write_in_another_session(session):
    with Session(session.get_bind().engine) as other, other.begin():
        other.add(Entry(id=10))


@pytest.mark.parametrize(
    "action",
    [
        Session.commit,
        Session.rollback,
        Session.close,
        pytest.param(lambda session: session.execute(text("COMMIT")), id="raw"),
        pytest.param(lambda session: session.connection().rollback(), id="connection_rollback"),
        pytest.param(lambda session: session.connection().close(), id="connection_close"),
        ignore_refused_commit,
        ignore_failed_flush,
        write_in_another_session,
    ],
)
def test_what_ends_or_leaves_the_transaction_fails_and_keeps_nothing(store, engine, transactions, action):
    with pytest.raises(waltz.DatabaseError):
        apply_all(Database(engine, then(action), **OPTIONS), transactions)
    assert state(store) == ([0], 1)


def test_another_engine_of_the_same_database_is_refused(new_engine, new_store, sqlite, transactions):
    same, unrelated = new_engine(sqlite), new_engine(new_store("sqlite"))

    def use_engines(_):
        for engine in (unrelated, same):
            with engine.connect() as connection:
                used.append(connection.scalar(text("SELECT 1")))

    used = []
    with pytest.raises(waltz.DatabaseError, match="outside of Waltz's database transaction"):
        apply_all(Database(new_engine(sqlite), then(use_engines), **OPTIONS), transactions[:2])
    assert used
    assert state(sqlite) == ([0], 1)


def test_a_sessionmaker_may_not_route_to_another_engine(new_engine, new_store, sqlite, transactions):
    engine, replica = new_engine(sqlite), new_engine(new_store("sqlite"))
    with pytest.raises(waltz.DatabaseError, match="another connection"):
        apply_all(Database(engine, then(), sessions=sessionmaker(binds={Entry: replica}), **OPTIONS), transactions)
    apply_all(Database(engine, then(), sessions=sessionmaker(binds={Entry: engine}), **OPTIONS), transactions)
    assert state(sqlite) == ([0, 1, 2], 3)


@pytest.mark.parametrize("where", ["engine", "execution_options", "driver"])
def test_an_autocommit_engine_still_gets_transactions(new_engine, store, transactions, where):
    if where == "engine":
        engine = new_engine(store, isolation_level="AUTOCOMMIT")
    elif where == "execution_options":
        engine = new_engine(store).execution_options(isolation_level="AUTOCOMMIT")
    elif store.kind == "sqlite":
        engine = new_engine(store, connect_args={"isolation_level": None})
    else:
        engine = new_engine(store, creator=lambda: store.connect(autocommit=True))
    with pytest.raises(ZeroDivisionError):
        apply_all(Database(engine, then(lambda session: (session.flush(), 1 / 0)), **OPTIONS), transactions)
    assert state(store) == ([0], 1)


def test_an_sqlite_engine_may_send_its_own_begin(new_engine, sqlite, transactions):
    engine = new_engine(sqlite, connect_args={"isolation_level": None})
    event.listen(engine, "begin", lambda connection: connection.exec_driver_sql("BEGIN"))
    apply_all(Database(engine, then(), **OPTIONS), transactions)
    assert state(sqlite) == ([0, 1, 2], 3)


def test_a_retry_sees_no_object_of_the_failed_attempt(new_engine, postgres, transactions):
    postgres_errors = ["serialization_failure"]

    def apply(transaction, session):
        assert not list(session)
        session.get(Entry, 0).data += transaction.data.decode()
        if transaction.id == 1 and postgres_errors:
            session.execute(text(f"DO 'BEGIN RAISE {postgres_errors.pop()}; END'"))

    engine = new_engine(postgres)
    postgres.execute("INSERT INTO entries VALUES (0, '')")
    apply_all(Database(engine, apply, **OPTIONS), transactions)
    assert (postgres_errors, postgres.execute("SELECT data FROM entries")) == ([], [("abc",)])


def test_a_snapshot_reads_one_state_and_cannot_write(store, engine, transactions):
    with contextlib.closing(Database(engine, then(), **OPTIONS)) as database:
        database.position(0)
        database.apply(transactions[0])
        with database.snapshot() as session:
            first = session.get(Entry, 0)
            database.apply(transactions[1])
            assert session.scalar(select(func.count(Entry.id))) == 1
        assert first.data == "a"
        with pytest.raises(exc.ResourceClosedError):
            session.get(Entry, 1)
        with (
            pytest.raises((waltz.DatabaseError, exc.DBAPIError), match=r"(?i)read.?only"),
            database.snapshot() as session,
        ):
            session.add(Entry(id=10))
    assert state(store) == ([0, 1], 2)


def test_requests_that_exhaust_the_engines_pool_starve_nothing(new_engine, postgres, transactions):
    engine = new_engine(postgres, pool_size=1, max_overflow=0, pool_timeout=0.01)
    with (
        contextlib.closing(Database(engine, then(), patience=0.1, **OPTIONS)) as database,
        engine.connect(),
        database.snapshot(),
    ):
        with pytest.raises(waltz.DatabaseError, match="no database connection"), database.snapshot():
            pass
        database.position(0)
        assert database.apply_some(transactions) == 3


@pytest.mark.parametrize("creator", ["waltz", "metadata"])
def test_autogenerate_finds_nothing_to_change_in_the_marks_table(store, engine, creator):
    Base.metadata.drop_all(engine)
    metadata = MetaData()
    table = marks_table(metadata)
    if creator == "metadata":
        with pytest.raises(engine.dialect.loaded_dbapi.Error, match="waltz_marks"):
            apply_all(Database(engine, then(), marks=table, **OPTIONS), [])
        metadata.create_all(engine)
    apply_all(Database(engine, then(), marks=table if creator == "metadata" else table.name, **OPTIONS), [])
    with engine.connect() as connection:
        assert compare_metadata(MigrationContext.configure(connection), metadata) == []


def test_unusable_arguments_are_refused(new_engine, sqlite):
    engine, async_engine = new_engine(sqlite), create_async_engine(f"sqlite+aiosqlite:///{sqlite.name}")
    for kind, wrong_engine, apply in [
        (Database, engine, add_async),
        (Database, async_engine, then()),
        (AsyncDatabase, engine, add_async),
    ]:
        with pytest.raises(TypeError):
            kind(wrong_engine, apply, **OPTIONS)
    with pytest.raises(ValueError, match="use a file"):
        Database(create_engine("sqlite://"), then(), **OPTIONS)


@pytest.fixture(params=["aiosqlite", "asyncpg", "psycopg", "aiomysql"])
def async_store(request, new_store, new_engine):
    """A store with the table of entries, and a function that creates an `AsyncEngine` for it."""
    driver, arguments = request.param, {}
    store = new_store({"aiosqlite": "sqlite", "aiomysql": "mariadb"}.get(driver, "postgres"))
    new_engine(store)
    if driver == "aiosqlite":
        url = f"sqlite+aiosqlite:///{store.name}"
    elif driver == "aiomysql":
        url = f"mysql+aiomysql://{store.url.netloc}/{store.name}"
    else:
        url = store.url._replace(scheme=f"postgresql+{driver}", query="").geturl()
        arguments = {"options": f"-c search_path={store.name}"}
        if driver == "asyncpg":
            arguments = {"server_settings": {"search_path": store.name}}
    return store, lambda **options: create_async_engine(url, connect_args=arguments, **options)


async def add_async(transaction, session):
    async with session.begin_nested():
        session.add(Entry(id=transaction.id, data=transaction.data.decode()))


def test_async_decisions_read_what_async_apply_has_written(cluster, async_store):
    store, new_async_engine = async_store

    async def main():
        async def count(decision):
            async with database.snapshot(decision) as session:
                seen = await session.scalar(select(func.count(Entry.id)))
            decision.append(str(seen), write_locks=[waltz.Lock("count", 0)])

        engine = new_async_engine()
        database = AsyncDatabase(engine, add_async, sessions=async_sessionmaker(engine), **OPTIONS)
        async with await waltz.connect_async(cluster, callbacks=database, lazy=True) as client:
            await asyncio.gather(*(client.submit(0, count) for _ in range(6)))
        await database.close()

    asyncio.run(main())
    assert store.execute("SELECT id, data FROM entries ORDER BY id") == [(id, str(id)) for id in range(6)]


def test_async_apply_cannot_leave_the_transaction_of_an_autocommit_engine(async_store, transactions):
    store, new_async_engine = async_store

    async def commit(transaction, session):
        await add_async(transaction, session)
        await session.commit()

    async def use_the_engine(transaction, session):
        await add_async(transaction, session)
        async with engine.connect() as connection:
            await connection.execute(text("INSERT INTO entries VALUES (10, '')"))

    async def main():
        for apply, error in [(commit, waltz.DatabaseError), (use_the_engine, waltz.DatabaseError), (then(), TypeError)]:
            database = AsyncDatabase(engine, apply, **OPTIONS)
            await database.position(0)
            with pytest.raises(error):
                await database.apply_some(transactions)
            await database.close()
        await engine.dispose()

    engine = new_async_engine(isolation_level="AUTOCOMMIT")
    asyncio.run(main())
    assert state(store) == ([], 0)


def test_a_timeout_that_interrupts_a_statement_fails_apply_and_leaves_nothing(new_engine, postgres, transactions):
    async def apply(transaction, session):
        await add_async(transaction, session)
        if delays:
            await asyncio.wait_for(session.execute(select(func.pg_sleep(delays.pop()))), 0.05)

    async def main():
        url = postgres.url._replace(scheme="postgresql+asyncpg", query="").geturl()
        engine = create_async_engine(url, connect_args={"server_settings": {"search_path": postgres.name}})
        database = AsyncDatabase(engine, apply, patience=60, **OPTIONS)
        await database.position(0)
        with pytest.raises(asyncio.TimeoutError):
            await database.apply_some(transactions)
        assert state(postgres) == ([], 0)
        assert await database.apply_some(transactions) == 3
        await database.close()

    delays = [5]
    new_engine(postgres)
    asyncio.run(main())
    assert state(postgres) == ([0, 1, 2], 3)


def test_cancellation_rolls_back_and_returns_the_connection(async_store, transactions):
    store, new_async_engine = async_store

    async def main():
        async def apply(transaction, session):
            await add_async(transaction, session)
            if not has_begun.is_set():
                has_begun.set()
                await asyncio.Future()

        async def read():
            async with database.snapshot() as session:
                await session.get(Entry, 0)
                has_begun.set()
                await asyncio.Future()

        has_begun = asyncio.Event()
        database = AsyncDatabase(new_async_engine(pool_size=1, max_overflow=0), apply, **OPTIONS)
        await database.position(0)
        for work in (read(), database.apply_some(transactions)):
            has_begun.clear()
            task = asyncio.create_task(work)
            await has_begun.wait()
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
        async with database.snapshot() as session:
            assert await session.get(Entry, 0) is None
        assert await database.apply_some(transactions) == 3
        await database.close()

    asyncio.run(main())
    assert state(store) == ([0, 1, 2], 3)


@pytest.mark.parametrize("mode", ["delete", "wal"])
def test_an_sqlite_file_that_a_migration_left_without_wal_is_reported(sqlite, caplog, mode):
    sqlite.execute(f"PRAGMA journal_mode = {mode}")
    engine, table = create_engine(f"sqlite:///{sqlite.name}"), marks_table(MetaData())
    table.create(engine)
    with contextlib.closing(Database(engine, lambda *_: None, marks=table, **OPTIONS)) as database:
        database.position(0)
        database.position(1)
    engine.dispose()
    assert caplog.text.count("snapshots block `apply`") == (mode != "wal")
