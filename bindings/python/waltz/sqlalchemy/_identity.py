"""Asks the databases whether two engines lead to the same one. Their URLs can't tell."""

import asyncio
import contextlib
import logging
import math
import time
import weakref
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from sqlalchemy import Connection, Dialect, Engine, PoolProxiedConnection
from sqlalchemy.util import greenlet_spawn

from .._sql.write_guard import database_query

DIALECTS = {"postgresql": "postgresql", "mysql": "mysql", "mariadb": "mysql", "sqlite": "sqlite"}
_SECONDS_UNTIL_RETRY = 60


class Relation(NamedTuple):
    """How a connection of the application relates to the engine that Waltz was given."""

    can_reach_tables: bool
    is_same_database: bool
    expiry: float = math.inf


# Copies of an engine share its `Dialect`.
_relations: weakref.WeakKeyDictionary[Dialect, weakref.WeakKeyDictionary[Dialect, Relation]]
_relations = weakref.WeakKeyDictionary()


def relation(connection: Connection, engine: Engine) -> Relation:
    if connection.dialect is engine.dialect:
        return Relation(True, True)
    dialect = DIALECTS[engine.dialect.name]
    if DIALECTS.get(connection.dialect.name) != dialect:
        return Relation(False, False)
    known = _relations.setdefault(engine.dialect, weakref.WeakKeyDictionary())
    found = known.get(connection.dialect)
    if found is None or found.expiry < time.monotonic():
        found = known[connection.dialect] = _ask(connection, engine, database_query(dialect))
    return found


def _ask(connection: Connection, engine: Engine, sql: str) -> Relation:
    if engine.dialect.name == "sqlite":
        # A new connection would lead to another database in memory.
        rows = _query(connection.connection, sql)
    else:
        # A query would keep the application's transaction from setting its isolation level, or abort it.
        rows = query_separately(connection.engine, sql, beside=connection)
    rows += query_separately(engine, sql, beside=connection)
    if len(rows) < 2:
        return Relation(False, False, time.monotonic() + _SECONDS_UNTIL_RETRY)
    (reach, database), (own_reach, own_database) = rows
    return Relation(reach == own_reach, database is not None and database == own_database)


def query_separately(engine: Engine, sql: str, *, beside: Connection) -> list[Any]:
    """Runs a query on a new connection, because the pool may be exhausted. `beside` is about to run a statement.

    It returns no rows after a failure: a database that is down is not the one of the working connection.
    """

    def query() -> list[Any]:
        pool = engine.pool.recreate()
        try:
            with contextlib.closing(pool.connect()) as connection:
                return _query(connection, sql)
        except Exception:
            logging.getLogger("waltz").debug("can't identify the database of %r", engine.url, exc_info=True)
            return []
        finally:
            pool.dispose()

    if beside.dialect.is_async or not engine.dialect.is_async:
        return query()
    # Synchronous code can't await, and may be holding up this thread's event loop.
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(lambda: asyncio.run(greenlet_spawn(query))).result()


def _query(connection: PoolProxiedConnection, sql: str) -> list[Any]:
    with contextlib.closing(connection.cursor()) as cursor:
        cursor.execute(sql)
        return list(cursor.fetchall())
