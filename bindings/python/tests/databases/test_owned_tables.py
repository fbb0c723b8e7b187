"""The declaration of the log's tables in SQLAlchemy and for plain drivers. `test_django_owned.py` has Django."""

import asyncio
import contextlib
import functools
import itertools
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import django.db
import psycopg
import pymysql
import pytest
import sqlalchemy
from alembic.migration import MigrationContext
from alembic.operations import Operations
from django.apps import apps
from django.test import override_settings
from sqlalchemy import ForeignKey, String, delete, insert, select, text, update
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, relationship

import waltz
import waltz.sqlalchemy
from waltz.testing import Checks, TestCluster

from .conftest import Store
from .layers import MARIADB, POSTGRES, SQLITE, UNTRIED, Layer

TABLES = (
    "CREATE TABLE clubs (id INTEGER PRIMARY KEY, name VARCHAR(20))",
    "CREATE TABLE readers (id INTEGER PRIMARY KEY, name VARCHAR(20), club INTEGER, "
    "FOREIGN KEY (club) REFERENCES clubs (id) ON DELETE CASCADE)",
    "CREATE TABLE lendings (id INTEGER PRIMARY KEY, reader INTEGER, "
    "FOREIGN KEY (reader) REFERENCES readers (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "INSERT INTO clubs VALUES (1, 'chess')",
    "INSERT INTO readers VALUES (1, 'ada', 1)",
)
GUIDE = Path(__file__).parents[4] / "docs/guide-owned-tables.md"
LEND = "INSERT INTO lendings VALUES (1, 1)"
FRAMEWORKS = [layer for layer in POSTGRES + MARIADB + SQLITE if layer[0] not in ("dbapi", "psycopg2")]


class Base(DeclarativeBase):
    pass


class Lending(Base):
    __tablename__ = "lendings"
    id: Mapped[int] = mapped_column(primary_key=True)
    reader: Mapped[int | None] = mapped_column(ForeignKey("readers.id"))


class Reader(Base):
    __tablename__ = "readers"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(String(20))
    lendings: Mapped[list[Lending]] = relationship(cascade="all, delete-orphan")


class Item(Base):
    __tablename__ = "items"
    id: Mapped[int] = mapped_column(primary_key=True)


class Film(Item):
    __tablename__ = "films"
    id: Mapped[int] = mapped_column(ForeignKey("items.id"), primary_key=True)


class LendingModel(django.db.models.Model):
    class Meta:
        app_label = "tests"
        db_table = "lendings"


def execute_outside(layer: Layer, sql: str) -> None:
    """Commits a statement on a connection of the application."""

    async def with_asyncio() -> None:
        try:
            async with engine.begin() as connection:
                await connection.execute(text(sql))
        finally:
            await engine.dispose()

    engine = getattr(layer.database, "_engine", None)
    if engine is None:
        django.db.connection.cursor().execute(sql)
    elif isinstance(engine, sqlalchemy.Engine):
        with engine.begin() as connection:
            connection.execute(text(sql))
    else:
        layer.call(with_asyncio)


@pytest.mark.parametrize(("name", "kind"), FRAMEWORKS)
def test_only_apply_changes_the_table_also_through_foreign_keys(
    new_store: Callable[[str], Store], new_layer: Any, monkeypatch: pytest.MonkeyPatch, name: str, kind: str
) -> None:
    # Waltz's is the only installed app.
    monkeypatch.setitem(apps.all_models["waltz"], "lendingmodel", LendingModel)
    store = new_store(kind)
    store.execute(*TABLES)
    with override_settings(WALTZ={"OWNED_MODELS": ["waltz.LendingModel"]}):
        layer: Layer = new_layer(name, store, owned_tables=["lendings"])
        layer.call(layer.client.append, 0, LEND, event="sql")
        layer.call(layer.client.flush)
        for sql in "DELETE FROM lendings", "DELETE FROM clubs", "UPDATE readers SET id = 2":
            with pytest.raises(waltz.DatabaseError, match=r"lendings,? (which )?belongs to the log"):
                execute_outside(layer, sql)
        execute_outside(layer, "UPDATE readers SET name = 'bo' WHERE id = 1")
    assert store.execute("SELECT name FROM lendings JOIN readers ON readers.id = reader") == [("bo",)]


@pytest.fixture
def engine(sqlite: Store) -> Iterator[sqlalchemy.Engine]:
    """Another engine than the one that Waltz is given."""
    engines = [sqlalchemy.create_engine(f"sqlite:///{sqlite.name}") for _ in range(2)]
    Base.metadata.create_all(engines[0])
    sqlite.execute("INSERT INTO readers VALUES (1, 'ada')", LEND)
    waltz.sqlalchemy.Database(engines[0], lambda *_: None, owned_tables=[Lending], **UNTRIED)
    yield engines[1]
    for one in engines:
        one.dispose()


ORM_WRITES: dict[str, Callable[[Session], object]] = {
    "add": lambda session: session.add(Lending(id=2)),
    "add_all": lambda session: session.add_all([Lending(), Lending()]),
    "change": lambda session: setattr(session.get_one(Lending, 1), "reader", None),
    "delete": lambda session: session.delete(session.get_one(Lending, 1)),
    "cascade": lambda session: session.delete(session.get_one(Reader, 1)),
    "bulk_insert": lambda session: session.execute(insert(Lending), [{"id": 2}, {"id": 3}]),
    "bulk_update": lambda session: session.execute(update(Lending).values(reader=None)),
    "bulk_delete": lambda session: session.execute(delete(Lending)),
    "driver": lambda session: session.connection().exec_driver_sql("DELETE FROM lendings"),
}


@pytest.mark.parametrize("write", ORM_WRITES)
def test_the_orm_writes_only_in_a_bypass(engine: sqlalchemy.Engine, sqlite: Store, write: str) -> None:
    with pytest.raises(waltz.DatabaseError, match="lendings belongs"), Session(engine) as session, session.begin():
        ORM_WRITES[write](session)
    assert sqlite.execute("SELECT * FROM lendings") == [(1, 1)]
    with waltz.bypass_log(), Session(engine) as session, session.begin():
        ORM_WRITES[write](session)
    assert sqlite.execute("SELECT * FROM lendings") != [(1, 1)]


def test_a_task_that_outlives_its_bypass_is_guarded(engine: sqlalchemy.Engine) -> None:
    async def write() -> None:
        with engine.begin() as connection:
            connection.execute(delete(Lending))

    async def start_in_bypass() -> None:
        with waltz.bypass_log():
            await asyncio.create_task(write())
            late = asyncio.create_task(write())
        with pytest.raises(waltz.DatabaseError, match="lendings belongs"):
            await late

    asyncio.run(start_in_bypass())


@pytest.mark.parametrize("declared", [Item, Film])
def test_a_class_brings_the_tables_of_its_hierarchy(engine: sqlalchemy.Engine, declared: type) -> None:
    waltz.sqlalchemy.Database(engine, lambda *_: None, owned_tables=[declared], **UNTRIED)
    for table in "items", "films":
        with pytest.raises(waltz.DatabaseError, match=f"{table} belongs"), engine.begin() as connection:
            connection.execute(text(f"DELETE FROM {table}"))


def test_alembic_migrates_rows(engine: sqlalchemy.Engine) -> None:
    with engine.begin() as connection:
        operations = Operations(MigrationContext.configure(connection))
        with operations.batch_alter_table("lendings", recreate="always") as batch:
            batch.add_column(sqlalchemy.Column("days", sqlalchemy.Integer))
        operations.execute("UPDATE lendings SET days = 14")
        assert connection.scalars(select(text("days FROM lendings"))).all() == [14]


def apply(transaction: waltz.Transaction, rows: waltz.Statements) -> None:
    rows.execute(transaction.data.decode())


def apply_in_session(transaction: waltz.Transaction, session: Session) -> None:
    session.execute(text(transaction.data.decode()))


@pytest.mark.parametrize("owned", ["lendings", "lendngs"])
def test_the_checks_report_a_written_table_that_is_not_declared(
    sqlite: Store, cluster: TestCluster, owned: str
) -> None:
    sqlite.execute(*TABLES)
    with contextlib.closing(waltz.Database(sqlite.connect, apply, owned_tables=[owned], **UNTRIED)) as database:
        client = waltz.connect(cluster, callbacks=database, checks=Checks(locks=False))
        client.append(0, "INSERT INTO lendings VALUES (1, NULL)")
        failure = pytest.raises(AssertionError, match="lendings, which is not among the owned tables")
        with contextlib.nullcontext() if owned == "lendings" else failure:
            client.close()


def compare_with_rebuild(store: Store, copy: Store, cluster: TestCluster, name: str, owned: list[str]) -> Any:
    """Only the serving database has a second club, which is not from the log."""

    def opened(store: Store) -> Any:
        store.execute(*TABLES)
        if name == "dbapi":
            return contextlib.closing(waltz.Database(store.connect, apply, owned_tables=owned, **UNTRIED))
        engine = sqlalchemy.create_engine(f"sqlite:///{store.name}")
        return contextlib.closing(waltz.sqlalchemy.Database(engine, apply_in_session, owned_tables=owned, **UNTRIED))

    with opened(store) as serving, opened(copy) as second, waltz.connect(cluster, callbacks=serving) as client:
        store.execute("INSERT INTO clubs VALUES (2, 'go')")
        client.wait_applied(0, client.append(0, LEND))
        with waltz.rebuild("copy", second, server=cluster) as rebuild:
            assert any(progress.caught_up for progress in itertools.islice(rebuild, 120))
            return rebuild.compare(serving)


@pytest.mark.parametrize("name", ["dbapi", "sqlalchemy"])
def test_a_comparison_reads_the_owned_tables_and_lists_the_others(
    sqlite: Store, new_store: Callable[[str], Store], cluster: TestCluster, name: str
) -> None:
    comparison = compare_with_rebuild(sqlite, new_store("sqlite"), cluster, name, ["lendings", "raeders"])
    assert (comparison.equal, comparison.tables, comparison.rows) == (True, 1, 1)
    missing = "raeders (owned, but there is no such table)"
    assert comparison.not_compared == ("clubs (not owned)", "readers (not owned)", missing)


def test_without_a_declaration_all_tables_are_compared(
    sqlite: Store, new_store: Callable[[str], Store], cluster: TestCluster
) -> None:
    comparison = compare_with_rebuild(sqlite, new_store("sqlite"), cluster, "dbapi", [])
    assert [difference.table for difference in comparison.differences] == ["clubs"]


def test_a_comparison_of_no_owned_table_fails(
    sqlite: Store, new_store: Callable[[str], Store], cluster: TestCluster
) -> None:
    with pytest.raises(ValueError, match=r"none of the owned tables.*lendngs"):
        compare_with_rebuild(sqlite, new_store("sqlite"), cluster, "dbapi", ["lendngs"])


def test_a_new_database_applies_an_import_although_other_tables_have_rows(
    sqlite: Store, cluster: TestCluster, client: waltz.Client
) -> None:
    sqlite.execute(*TABLES)
    client.import_rows("lendings", [waltz.Row(1, LEND, partition=0)])
    database = waltz.Database(sqlite.connect, apply, owned_tables=["lendings"], skip_imports=["lendings"], **UNTRIED)
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database) as service:
        service.flush()
    assert sqlite.execute("SELECT * FROM lendings") == [(1, 1)]


@pytest.mark.parametrize("store", ["postgres", "mariadb"], indirect=True)
def test_the_documented_roles_refuse_other_writes_but_not_cascades(store: Store, cluster: TestCluster) -> None:
    tables = [
        "CREATE TABLE sessions (id INTEGER PRIMARY KEY)",
        "CREATE TABLE orders (id INTEGER, FOREIGN KEY (id) REFERENCES sessions (id) ON DELETE CASCADE)",
    ]
    is_postgres = store.kind == "postgres"
    # MySQL allows 32 characters.
    role = store.name[:32]
    for_postgres, for_mysql = re.findall(r"```sql\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    roles = (for_postgres if is_postgres else for_mysql).replace("shop_web", role)
    as_web = functools.partial(store.execute, user=role)
    with contextlib.ExitStack() as at_end:
        database = at_end.enter_context(
            contextlib.closing(waltz.Database(store.connect, apply, tables=tables, **UNTRIED))
        )
        store.execute(*roles.strip().splitlines())
        at_end.callback(store.execute, f"DROP USER {role}")
        if is_postgres:
            store.execute(f"GRANT USAGE ON SCHEMA {store.name} TO {role}")
            at_end.callback(store.execute, f"DROP OWNED BY {role}")
        as_web("INSERT INTO sessions VALUES (1)")
        with waltz.connect(cluster, callbacks=database) as client:
            client.wait_applied(0, client.append(0, "INSERT INTO orders VALUES (1)"))
        for sql in "INSERT INTO orders VALUES (1)", "UPDATE orders SET id = 1", "DELETE FROM orders", "TRUNCATE orders":
            with pytest.raises((psycopg.Error, pymysql.Error), match="denied"):
                as_web(sql)
        assert as_web("SELECT * FROM orders") == [(1,)]
        assert as_web("DELETE FROM sessions", "SELECT * FROM orders") == []
