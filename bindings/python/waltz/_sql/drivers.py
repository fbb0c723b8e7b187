"""Differences between DB-API drivers. Differences between databases belong to the Rust state machine."""

import _socket
import contextlib
import functools
import operator
import os
from collections.abc import Iterator, Sequence
from types import GeneratorType
from typing import Any, NamedTuple

from .._errors import DatabaseError, DatabaseWentBack, NotYetKnown

_DRIVERS = {"postgresql": ("psycopg", "psycopg2"), "mysql": ("pymysql", "MySQLdb"), "sqlite": ("sqlite3",)}
# Where PyMySQL, asyncpg, aiomysql and pg8000 keep their sockets.
_SOCKETS = ("_sock", "_transport", "_writer", "_usock")
# `sqlite3.LEGACY_TRANSACTION_CONTROL`. Python may be built without `sqlite3`, so it is not imported.
_SQLITE_LEGACY_CONTROL = -1
SQLITE_FILES = "PRAGMA database_list"


class NoConnection(DatabaseError):
    """No connection to the database could be obtained."""


class Failure(NamedTuple):
    """An exception in the form that the state machine classifies."""

    kind: str
    sqlstate: str | None
    code: int | None
    message: str
    routine: str | None = None


def unwrapped(connection: Any) -> Any:
    """Returns the driver's own connection if `connection` is a proxy, as those of many pools are."""
    inner = getattr(connection.cursor(), "connection", None)
    return connection if inner is None else inner


def is_usable_here(connection: Any, dialect: str) -> bool:
    """`sqlite3` refuses a connection that another thread has opened. This check does no I/O."""
    try:
        if dialect == "sqlite":
            connection.cursor()
    except Exception:
        return False
    return True


def dialect_of(connection: Any, name: str | None) -> str:
    """Validates the dialect `name`, or detects the dialect from the connection's driver."""
    for dialect, drivers in _DRIVERS.items():
        if dialect == name or (name is None and _modules_of(connection).intersection(drivers)):
            return dialect
    what = f"a {type(connection).__module__}.{type(connection).__name__}" if name is None else repr(name)
    raise DatabaseError(f"the database of {what} is not known; `dialect` takes {', '.join(_DRIVERS)}")


def joins_statements(connection: Any) -> bool:
    """Whether a connection is known to accept several statements of PostgreSQL in one text. A proxy is not."""
    return not _modules_of(connection).isdisjoint(_DRIVERS["postgresql"])


def _modules_of(connection: Any) -> set[str]:
    return {base.__module__.partition(".")[0] for base in type(connection).__mro__}


def disable_autocommit(connection: Any, dialect: str) -> None:
    """Switches autocommit off, for which the DB-API has no standard."""
    current = getattr(connection, "autocommit", None)
    if dialect == "sqlite":
        # Only in this mode can Waltz send its own BEGIN, and end the transaction with `commit()`.
        if isinstance(current, bool):
            connection.autocommit = _SQLITE_LEGACY_CONTROL
            connection.commit()
        # If a commit gets past the guard, the next change then opens a new transaction, which is rolled back.
        if getattr(connection, "isolation_level", "") is None:
            connection.isolation_level = "DEFERRED"
    elif callable(current):
        current(False)
    elif current:
        connection.autocommit = False


def is_autocommit(connection: Any) -> bool:
    """Whether a connection to PostgreSQL or MySQL commits each statement by itself."""
    if hasattr(connection, "get_autocommit"):
        return bool(connection.get_autocommit())
    return getattr(connection, "autocommit", None) is True


def is_server_side(cursor: Any) -> bool:
    """Whether fetching from a cursor waits for the server. Other cursors have all rows once `execute` returns."""
    return bool(getattr(cursor, "name", None)) or _is_unbuffered(cursor.__class__)


@functools.lru_cache(maxsize=64)
def _is_unbuffered(kind: type) -> bool:
    return any(base.__name__ in ("SSCursor", "CursorUseResultMixIn") for base in kind.__mro__)


def is_plain_iterator(result: object) -> bool:
    """Whether a driver's result is a generator or another iterator that, unlike a cursor, can only be advanced.

    Each step may wait for the server and fail, as with PyMySQL's `fetchall_unbuffered`.
    """
    return isinstance(result, Iterator) and (type(result) is GeneratorType or not hasattr(result, "close"))


def shut_down(connection: Any) -> None:
    """Shuts down the socket of a driver's connection, if it has an open one. That fails a call on another thread."""
    with contextlib.suppress(Exception):
        number = _fileno(connection)
        # gevent does not patch this class.
        with contextlib.closing(_socket.socket(fileno=os.dup(number))) as duplicate:
            # The driver may just have closed its socket, and another file may have taken the number.
            if _fileno(connection) == number:
                duplicate.shutdown(_socket.SHUT_RDWR)


def interrupt_sqlite(connection: Any) -> None:
    """Fails the running statement of a connection of `sqlite3` or `aiosqlite`. Any thread may call this."""
    with contextlib.suppress(Exception):
        getattr(connection, "_conn", connection).interrupt()


def sqlite_file_of(row: Sequence[Any] | None) -> str:
    """The path in the first row of `SQLITE_FILES`. It is empty for a database in memory."""
    return os.fsdecode(row[2] or "") if row else ""


def _fileno(connection: Any) -> int:
    """psycopg, psycopg2 and mysqlclient have `fileno`. The other drivers keep a socket or an asyncio transport."""
    for path in _SOCKETS:
        with contextlib.suppress(AttributeError):
            found = operator.attrgetter(path)(connection)
            return int((found.get_extra_info("socket") if hasattr(found, "get_extra_info") else found).fileno())
    return int(connection.fileno())


def text_of(sql: Any, cursor: Any) -> str:
    """Returns the text of a statement in any form that drivers accept, so that the guard can check it."""
    if isinstance(sql, str):
        return _valid_unicode(sql)
    if hasattr(sql, "as_string"):
        return _valid_unicode(sql.as_string(cursor))
    if isinstance(sql, bytes | bytearray | memoryview):
        return bytes(sql).decode(errors="replace")
    raise TypeError(f"a statement must be a str, bytes or composed SQL, not {type(sql).__name__}")


def describe(error: BaseException, *, from_driver: bool) -> Failure:
    """Describes an error for the retry rules, after unwrapping the driver's error from a framework's exception.

    `from_driver` says that no application code ran, so an `OSError` concerns the database connection.
    """
    message = _valid_unicode(f"{type(error).__name__}: {error}")
    if isinstance(error, NotYetKnown | DatabaseWentBack):
        return Failure("application", None, None, message)
    chain = list(_causes(error))
    found = [cause for cause in chain if _is_a(cause, "DatabaseError", "InterfaceError") or _sqlstate(cause)]
    if any(_is_disconnect(cause) or (from_driver and isinstance(cause, OSError)) for cause in chain):
        kind = "connection"
    elif any(_is_a(cause, "OperationalError") for cause in found):
        kind = "operational"
    else:
        kind = "database" if found else "application"
    sqlstate = next(filter(None, map(_sqlstate, found)), None)
    code = next(filter(None, map(_code, found)), None)
    return Failure(kind, sqlstate, code, message, next(filter(None, map(_routine, found)), None))


def _causes(error: BaseException) -> Iterator[BaseException]:
    seen: set[int] = set()
    cause: object = error
    while isinstance(cause, BaseException) and id(cause) not in seen:
        seen.add(id(cause))
        yield cause
        cause = getattr(cause, "orig", None) or cause.__cause__


def _is_a(error: BaseException, *names: str) -> bool:
    """Each driver defines its own exception classes, with the names that the DB-API gives them."""
    return not isinstance(error, DatabaseError) and any(base.__name__ in names for base in type(error).__mro__)


def _is_disconnect(error: BaseException) -> bool:
    invalidated_by_sqlalchemy = getattr(error, "connection_invalidated", False) is True
    return invalidated_by_sqlalchemy or isinstance(error, NoConnection) or _is_a(error, "InterfaceError")


def _sqlstate(error: BaseException) -> str | None:
    state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    return state if isinstance(state, str) else None


def _routine(error: BaseException) -> str | None:
    """The function in PostgreSQL's source that has reported the error. asyncpg has no `diag`."""
    name = getattr(getattr(error, "diag", None), "source_function", getattr(error, "server_source_function", None))
    return name if isinstance(name, str) else None


def _code(error: BaseException) -> int | None:
    code = getattr(error, "sqlite_errorcode", error.args[0] if error.args else None)
    return code if isinstance(code, int) else None


def _valid_unicode(text: str) -> str:
    """Replaces lone surrogates, which the native library rejects."""
    return text if text.isascii() else text.encode(errors="replace").decode()


def sqlite_access(*, read_only: bool) -> str:
    """The statement that makes a SQLite connection refuse or accept writes. SQLite has no read-only transactions."""
    return f"PRAGMA query_only = {int(read_only)}"
