"""Refuses writes to the log's tables on the application's own engines."""

import threading
import weakref
from collections.abc import Iterable
from typing import Any, NamedTuple

from sqlalchemy import Connection, Dialect, Engine, Table, inspect
from sqlalchemy.orm import Mapper

from .._sql.write_guard import WriteGuard
from .._support.stack import is_called_from

OwnedTable = str | Table | type
DIALECTS = {"postgresql": "postgresql", "mysql": "mysql", "mariadb": "mysql", "sqlite": "sqlite"}


class _Declaration(NamedTuple):
    engine: "weakref.ref[Engine]"
    tables: list[str]
    guards: "weakref.WeakKeyDictionary[Dialect, WriteGuard]"
    """Engines may see different schemas, so each has its own foreign keys. Copies of an engine share its `Dialect`."""


# It is replaced as a whole, so that statements read it without a lock. A declaration lasts as long as its engine.
_declarations: tuple[_Declaration, ...] = ()
_declaring = threading.Lock()


def table_names(owned: Iterable[OwnedTable]) -> list[str]:
    """The names of tables that are given by name, as a `Table` or as a mapped class."""
    names = []
    for item in [owned] if isinstance(owned, str) else owned:
        if isinstance(item, str):
            names.append(item)
        elif isinstance(item, Table):
            names.append(item.fullname)
        else:
            mapper: Mapper[Any] | None = inspect(item, raiseerr=False)
            if not isinstance(mapper, Mapper):
                raise TypeError(f"`owned_tables` takes mapped classes, tables and their names, not {item!r}")
            # With inheritance, an object's columns are spread over the tables of several classes.
            hierarchy = mapper.base_mapper.self_and_descendants
            names.extend(table.fullname for relative in hierarchy for table in relative.tables)
    return names


def declare(engine: Engine, tables: list[str]) -> None:
    """From now on, `refuse_bypass` guards these tables for all engines with the same address."""
    global _declarations
    new = _Declaration(weakref.ref(engine), tables, weakref.WeakKeyDictionary())
    with _declaring:
        alive = [it for it in _declarations if it.engine() is not None]
        _declarations = (*(it for it in alive if it.engine() is not engine or it.tables != tables), new)


def refuse_bypass(connection: Connection, cursor: Any, statement: str) -> None:
    """Raises `DatabaseError` if a statement on a connection of the application would change a table of the log."""
    dialect = connection.dialect
    for declared_engine, tables, guards in _declarations:
        engine = declared_engine()
        if engine is not None and address(engine) == address(connection.engine) and dialect.name in DIALECTS:
            if dialect not in guards:
                guards[dialect] = WriteGuard(DIALECTS[dialect.name], tables, lambda: is_called_from(["alembic"]))
            guards[dialect].check(statement, cursor, lambda sql: connection.exec_driver_sql(sql).all())


def address(engine: Engine) -> tuple[object, ...]:
    return engine.url.host, engine.url.port, engine.url.database
