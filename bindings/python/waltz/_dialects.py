"""All differences between the databases."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from ._errors import DatabaseError

_CONTROLS = r"commit|rollback(?!\s+to\b)|end|abort|begin|start|prepare\s+transaction|set\s+transaction"
# MySQL commits before these.
_DEFINES = r"create|alter|drop|rename|truncate|lock|unlock|grant|revoke|call|set\s+autocommit"


def _beginning_with(words: str) -> re.Pattern[str]:
    return re.compile(rf"(?:\s|--[^\n]*\n|/\*(?:(?!\*/).)*\*/)*({words})\b", re.IGNORECASE | re.DOTALL)


def _is_transient_in_postgres(error: Any) -> bool:
    state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    if state is None:
        return _is_of_class(error, "OperationalError", "InterfaceError")
    return state[:2] in ("08", "40", "53", "57", "58") or state in ("55P03", "25006", "26000")


def _is_transient_in_mysql(error: Any) -> bool:
    # Changed meanwhile, too many connections, shutting down, lock time-out, deadlock, read-only, killed, lost.
    passing = (1020, 1040, 1053, 1205, 1213, 1290, 1317, 1927, 2002, 2003, 2006, 2013)
    is_passing = _is_of_class(error, "DatabaseError") and any(code in passing for code in error.args[:1])
    return is_passing or _is_of_class(error, "InterfaceError")


def _is_transient_in_sqlite(error: Any) -> bool:
    return _is_of_class(error, "OperationalError") and ("locked" in str(error) or "busy" in str(error))


def _is_of_class(error: Exception, *names: str) -> bool:
    """Each driver has classes of its own, with the names that the DB-API gives them."""
    return any(one.__name__ in names for one in type(error).__mro__)


@dataclass(frozen=True)
class Dialect:
    modules: tuple[str, ...]
    """Its drivers."""
    begin: tuple[str, ...]
    """Begins a serializable transaction."""
    begin_reading: tuple[str, ...]
    """Begins a transaction that reads one state."""
    refused: re.Pattern[str]
    """Statements that would end a transaction."""
    is_transient: Callable[[Exception], bool]
    """Whether the same transaction may succeed when it is tried again."""
    before_tables: tuple[str, ...] = ()
    after_advance: tuple[str, ...] = ()
    has_one_writer: bool = False
    has_threads: bool = True
    """Whether a connection may go from thread to thread."""


DIALECTS = {
    # The table of marks is so small that PostgreSQL would read all of it to find a row, and partitions would
    # fail each other's transactions.
    "postgresql": Dialect(
        modules=("psycopg", "psycopg2"),
        begin=("BEGIN ISOLATION LEVEL SERIALIZABLE READ WRITE; SET LOCAL enable_seqscan = off",),
        after_advance=("SET LOCAL enable_seqscan TO DEFAULT",),
        begin_reading=("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY",),
        # Instances take turns to make tables. The number is that of the other languages.
        before_tables=("BEGIN", "SELECT pg_advisory_xact_lock(512735605882)"),
        refused=_beginning_with(_CONTROLS),
        is_transient=_is_transient_in_postgres,
    ),
    "mysql": Dialect(
        modules=("pymysql", "MySQLdb"),
        begin=("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "START TRANSACTION READ WRITE"),
        begin_reading=(
            "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
            "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY",
        ),
        refused=_beginning_with(f"{_CONTROLS}|{_DEFINES}"),
        is_transient=_is_transient_in_mysql,
    ),
    "sqlite": Dialect(
        modules=("sqlite3",),
        begin=("BEGIN IMMEDIATE",),
        begin_reading=("BEGIN DEFERRED",),
        before_tables=("PRAGMA journal_mode = WAL", "BEGIN IMMEDIATE"),
        refused=_beginning_with(_CONTROLS),
        is_transient=_is_transient_in_sqlite,
        has_one_writer=True,
        has_threads=False,
    ),
}


def dialect_of(connection: object, name: str | None) -> Dialect:
    modules = {one.__module__.partition(".")[0] for one in type(connection).__mro__}
    for known, dialect in DIALECTS.items():
        if known == name or (name is None and modules.intersection(dialect.modules)):
            return dialect
    what = f"a {type(connection).__module__}.{type(connection).__name__}" if name is None else repr(name)
    raise DatabaseError(f"the database of {what} is not known; `dialect` takes {', '.join(DIALECTS)}")
