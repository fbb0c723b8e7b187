"""Callbacks that keep a SQL database up to date through a DB-API driver."""

import contextlib
import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from types import SimpleNamespace
from typing import Any, Unpack

from .._errors import DatabaseError
from .._execution.decision import Decision
from .._native import Transaction, library
from .._support.functions import finished
from .._support.process import PerProcess
from .application import Application, ByEvent, DatabaseOptions, texts
from .borrowing import LoanGuard
from .drivers import (
    SQLITE_FILES,
    describe,
    dialect_of,
    disable_autocommit,
    is_usable_here,
    joins_statements,
    sqlite_file_of,
    unwrapped,
)
from .lease import Applied, Lease, Mode, execute_on
from .marks import Marks, MarksCallbacks
from .pool import Limits, Pool, Pooled
from .psycopg import can_roll_back_directly, discard_reply, end_snapshot, execute_directly, is_idle
from .statements import SpareCursors, Statements
from .watchdog import bounded, connecting

type Apply = Callable[[Transaction, Statements], object]
type ApplyTogether = Callable[[list[Transaction], Statements], object]

_SECONDS_FOR_FIRST_CONNECTION = 30
# A service with a read model starts without its database after this time.
_SECONDS_FOR_READ_MODEL = 3
_SECONDS_FOR_LAST_REPLY = 1


class _Connection:
    """A connection from the application's `connect`."""

    def __init__(self, connection: Any, dialect: str | None) -> None:
        driver = self.driver = unwrapped(connection)
        self.outer, self.dialect = connection, dialect_of(driver, dialect)
        # `connect` may have run statements that set up the session.
        connection.commit()
        disable_autocommit(driver, self.dialect)
        self.joins_statements = joins_statements(connection)
        self.is_psycopg = self.joins_statements and hasattr(connection, "pgconn")
        self.has_unread_reply = False

    def is_in_memory(self) -> bool:
        return self.dialect == "sqlite" and not sqlite_file_of(execute_on(self.outer, SQLITE_FILES)[1])

    def read_reply(self) -> None:
        if self.has_unread_reply:
            self.has_unread_reply = False
            discard_reply(self.outer)

    def close(self) -> None:
        # This may return the connection to the application's pool.
        with contextlib.closing(self.outer):
            if self.has_unread_reply:
                with bounded(_SECONDS_FOR_LAST_REPLY) as watch:
                    watch.connection = self.driver
                    self.read_reply()


def _inspect(connect: Callable[[], Any], dialect: str | None, seconds: float) -> tuple[_Connection, bool]:
    """Opens a first connection to learn about the driver. Closes it, unless it is to an SQLite database in memory."""

    def inspect() -> tuple[_Connection, bool]:
        first = _Connection(connect(), dialect)
        if not (is_in_memory := first.is_in_memory()):
            first.close()
        return first, is_in_memory

    with bounded(seconds) as watch:
        return watch.detached(inspect, lambda _: None)


def _require_shared_memory(connect: Callable[[], Any]) -> None:
    """Refuses an SQLite database in memory unless a new connection sees the tables that another one has created."""
    with contextlib.closing(connect()) as connection:
        tables, _ = execute_on(connection, "SELECT name FROM sqlite_master")
    if tables == 0:
        raise ValueError(
            "Waltz needs several connections to the same database, but each connection to SQLite's `:memory:` gets an "
            "empty one: use a file instead"
        )


def _is_server_down(error: Exception) -> bool:
    is_of_sqlite = type(error).__module__ == "sqlite3"
    return not is_of_sqlite and describe(error, from_driver=True).kind in ("connection", "operational")


class _Lease(Lease):
    statements: Statements

    def __init__(self, pool: Pool[_Connection], apply: Callable[[Applied, Statements], object]) -> None:
        self._pool = pool
        self._apply = apply
        self._pooled: Pooled[_Connection] | None = None

    def bypass_pool(self) -> None:
        self._pool = self._pool.unpooled()

    def begin(self, mode: Mode) -> None:
        self._pooled = self._pool.take(for_snapshot=mode == "read")
        taken = self._pooled.connection
        self._connection = taken.outer
        self._mode = mode
        self.guard.watch.connection = taken.driver
        self._is_psycopg = taken.is_psycopg
        self.may_be_tied_to_thread = taken.dialect == "sqlite"
        self._spare_cursors = SpareCursors() if taken.is_psycopg and mode == "write" else None
        self.statements = Statements(self._connection, self.guard, self._spare_cursors)
        taken.read_reply()

    def execute(self, sql: str) -> tuple[int, Sequence[Any] | None]:
        if self._is_psycopg:
            return execute_directly(self._connection, sql, in_transaction=self._mode != "autocommit")
        return execute_on(self._connection, sql, commit=self._mode == "autocommit")

    def apply(self, transaction: Applied) -> None:
        self.may_keep_prepared = False
        finished(self._apply(transaction, self.statements), "apply")

    def borrow(self, guard: LoanGuard) -> _Lease:
        borrowed = _Lease(self._pool, self._apply)
        connection = self._connection
        if self.may_be_tied_to_thread and not is_usable_here(connection, "sqlite"):
            guard.relay = guard.loan.relay
            connection = SimpleNamespace(cursor=lambda: guard.waiting(self._connection.cursor))
        borrowed.guard, borrowed.statements = guard, Statements(connection, guard, self._spare_cursors)
        return borrowed

    def commit(self) -> None:
        self._connection.commit()

    def commit_snapshot(self) -> None:
        assert self._pooled is not None
        if self._is_psycopg and end_snapshot(self._connection):
            self._pooled.connection.has_unread_reply = True
        else:
            self._connection.commit()

    def roll_back(self) -> None:
        assert self._pooled is not None
        if self._pooled.connection.has_unread_reply or (self._is_psycopg and is_idle(self._connection)):
            return
        keeps_prepared = self._is_psycopg and self.may_keep_prepared
        if keeps_prepared and can_roll_back_directly(self._connection, is_snapshot=self._mode == "read"):
            self.execute("ROLLBACK")
        self._connection.rollback()

    def release(self, *, reusable: bool, clear_pool: bool) -> None:
        if self._pooled is not None:
            self._pool.give_back(self._pooled, reusable=reusable)
            if clear_pool:
                self._pool.clear()


class Database(MarksCallbacks[_Lease]):
    """Callbacks that apply each transaction to a SQL database exactly once, through a DB-API driver.

    Any number of instances, in any language, may share the database. `connect` opens a connection of `sqlite3`,
    `psycopg`, `psycopg2`, `PyMySQL` or `mysqlclient`; for another driver, also pass `dialect`. `apply` updates rows
    inside the serializable database transaction that advances the mark. It may be retried, so it must have no other
    side effects, and it can't be a coroutine. The constructor creates the marks table and the application's `tables`.

    A service that decides on entities passes a `ReadModel` as `apply`. If the database's server is down, the
    constructor then only logs a warning, and the tables are created once the server is back.

    `apply_together` gets a list of two or more consecutive transactions in place of `apply`, to save round trips. It
    must have the same effect as `apply` for each. If it raises, they are applied one by one.

    `apply` is a mapping from event to function, or one function for all `events`. `waltz.DatabaseOptions` describes
    `events`, `trials` and the other `options`.

    `owned_tables` names the tables that belong to the log. Trials may then write only these, and comparisons and the
    checks read only these. Waltz can't see a driver's other connections, so use database roles to refuse their writes.

    Deadlocks and lost connections are retried for `patience` seconds before they are reported.

    Each process opens at most `pool_size` connections, one of which is reserved for `apply`. A connection is replaced
    after `pool_lifetime` seconds, or after `pool_idle` seconds without use. While a client runs, all idle connections
    but one are closed after 5 seconds. To use your own pool, let `connect` borrow from it and pass `pool_idle=0`: Waltz
    then closes each connection right after its use.
    """

    def __init__(
        self,
        connect: Callable[[], Any],
        apply: Apply | ByEvent[Apply],
        *,
        apply_together: ApplyTogether | None = None,
        tables: Iterable[str] = (),
        marks: str = "waltz_marks",
        dialect: str | None = None,
        patience: float = 10,
        owned_tables: Iterable[str] = (),
        pool_size: int = 10,
        pool_lifetime: float = 1800,
        pool_idle: float = 300,
        **options: Unpack[DatabaseOptions],
    ) -> None:
        application = Application(apply, apply_together, options)
        library.ask("check_marks_table", marks)
        limits = Limits(pool_size, patience, pool_lifetime, pool_idle)
        seconds = max(patience, _SECONDS_FOR_FIRST_CONNECTION)
        may_be_down = bool(application.read_model_kinds) and dialect != "sqlite"
        first: _Connection | None
        try:
            first, is_in_memory = _inspect(connect, dialect, _SECONDS_FOR_READ_MODEL if may_be_down else seconds)
            dialect = first.dialect
        except Exception as error:
            if not (may_be_down and _is_server_down(error)):
                raise
            logging.getLogger("waltz").warning("the read model waits until its database is available: %s", error)
            first, is_in_memory = None, False
        # An SQLite database in memory lasts only as long as one of its connections.
        self._keeps_memory = first if is_in_memory else None

        def new_pool() -> Pool[_Connection]:
            return Pool(
                lambda: connecting(lambda: _Connection(connect(), dialect), lambda opened: opened.driver),
                limits,
                has_one_writer=has_one_writer,
                is_usable_here=lambda connection: is_usable_here(connection.outer, connection.dialect),
            )

        pools = self._pools = PerProcess(new_pool)
        self._marks = Marks(
            lambda: _Lease(pools.get(), application.apply),
            application,
            joins_statements=first is not None and first.joins_statements,
            dialect=dialect or "other",
            table=marks,
            # `sqlite3` opens no transaction before a query.
            explicit_begin=dialect == "sqlite",
            create_table=False,
            patience=patience,
            owned_tables=owned_tables,
        )
        has_one_writer = self._marks.has_one_writer
        definitions = texts(tables)
        if first is None:
            self._marks.prepare = PerProcess(lambda: self._prepare(connect, dialect, seconds, definitions)).get
            return
        try:
            self._marks.migrate(definitions)
        finally:
            # Servers often fork after this point. SQLite's file locks break if a connection is open then.
            pools.get().clear()
        if is_in_memory:
            _require_shared_memory(connect)

    def _prepare(self, connect: Callable[[], Any], dialect: str | None, seconds: float, tables: list[str]) -> None:
        """Does what the constructor could not do without the server."""
        first, _ = _inspect(connect, dialect, seconds)
        if first.dialect == "sqlite":
            raise DatabaseError('the SQLite database was not available at the start: pass `dialect="sqlite"`')
        self._marks.set_server_dialect(first.dialect, first.joins_statements)
        self._marks.migrate(tables)

    @contextlib.contextmanager
    def snapshot(self, decision: Decision | None = None) -> Iterator[Statements]:
        """Opens a consistent, read-only snapshot, and reports its mark to `decision` for the conflict check."""
        with self._marks.snapshot(decision) as lease:
            yield lease.statements

    def close(self) -> None:
        """Closes this process's connections. Close the client first."""
        self._keeps_memory = None
        self._marks.close()
        self._pools.get().clear()
