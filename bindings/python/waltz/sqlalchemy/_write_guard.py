"""Refuses writes to the log's tables on the application's own engines."""

import threading
import weakref
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from sqlalchemy import Connection, Dialect, Engine, Table, inspect
from sqlalchemy.orm import Mapper

from .._sql.write_guard import WriteGuard
from .._support.stack import is_called_from
from ._identity import DIALECTS, query_separately, relation

type OwnedTable = str | Table | type


class _Declaration(NamedTuple):
    engine: weakref.ref[Engine]
    tables: list[str]
    guards: weakref.WeakKeyDictionary[Dialect, WriteGuard]
    """Engines may see different schemas, so each has its own foreign keys. Copies of an engine share its `Dialect`."""


# It is replaced as a whole, so that statements read it without a lock. A declaration lasts as long as its engine.
_declarations: tuple[_Declaration, ...] = ()
_declaring = threading.Lock()


def table_names(engine: Engine, owned: Iterable[OwnedTable]) -> list[str]:
    """The names in the engine's database of tables that are given by name, as a `Table` or as a mapped class."""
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
    schemas = engine.get_execution_options().get("schema_translate_map") or {}
    return [_translated(name, schemas) for name in names]


def _translated(name: str, schemas: Mapping[str | None, str | None]) -> str:
    declared, _, table = name.rpartition(".")
    schema = schemas.get(declared or None, declared)
    return f"{schema}.{table}" if schema else table


def declare(engine: Engine, tables: list[str]) -> None:
    """From now on, `refuse_bypass` guards these tables on all engines that can reach them."""
    global _declarations
    new = _Declaration(weakref.ref(engine), tables, weakref.WeakKeyDictionary())
    with _declaring:
        alive = [it for it in _declarations if it.engine() is not None]
        _declarations = (*(it for it in alive if it.engine() is not engine or it.tables != tables), new)


def refuse_bypass(connection: Connection, cursor: Any, statement: str) -> None:
    """Raises `DatabaseError` if a statement on a connection of the application would change a table of the log."""
    for declaration in _declarations:
        engine = declaration.engine()
        if engine is not None and DIALECTS.get(connection.dialect.name) == DIALECTS[engine.dialect.name]:
            _check(declaration, engine, connection, cursor, statement)


def _check(declaration: _Declaration, engine: Engine, connection: Connection, cursor: Any, statement: str) -> None:
    dialect = connection.dialect
    is_foreign = dialect is not engine.dialect
    if dialect not in declaration.guards:
        declaration.guards[dialect] = WriteGuard(DIALECTS[dialect.name], declaration.tables, is_foreign=is_foreign)
    declaration.guards[dialect].check(
        statement,
        cursor,
        query=lambda sql: connection.exec_driver_sql(sql).all(),
        is_exempt=lambda: is_called_from(["alembic"]) or not relation(connection, engine).can_reach_tables,
        query_like_apply=(lambda sql: query_separately(engine, sql, beside=connection)) if is_foreign else None,
    )
