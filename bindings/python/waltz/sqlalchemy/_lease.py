"""Performs the state machine's steps on a SQLAlchemy connection, and keeps sessions inside its transaction.

All of this is synchronous code. `AsyncDatabase` runs it in a greenlet, as SQLAlchemy's asyncio extension does.
"""

import contextlib
import contextvars
import copy
import functools
import logging
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from sqlalchemy import Connection, Engine, Pool, PoolProxiedConnection, RootTransaction, Table, event, exc
from sqlalchemy.engine import ExceptionContext
from sqlalchemy.orm import Session, SessionTransaction
from sqlalchemy.util import await_

from .._errors import DatabaseError
from .._sql.application import Application
from .._sql.borrowing import LoanGuard
from .._sql.drivers import NoConnection, disable_autocommit, is_autocommit, sqlite_access
from .._sql.guard import Streaming, refused_call
from .._sql.lease import Applied, Lease, Mode, execute_on
from .._sql.marks import Marks
from .._sql.psycopg import can_roll_back_directly, execute_directly, execute_directly_async
from .._sql.runtime import Runtime
from .._support.process import PerProcess
from ._identity import DIALECTS, relation
from ._pools import Pools, copy_pool
from ._write_guard import OwnedTable, declare, refuse_bypass, table_names

type Apply = Callable[[Applied, SessionLease], None]

SESSION_OPTIONS: dict[str, Any] = {"join_transaction_mode": "rollback_only"}
# The limit of `Session.commit`.
_MOST_FLUSHES = 100
_applying: contextvars.ContextVar[SessionLease | None] = contextvars.ContextVar("waltz_applying", default=None)


class _LeasedConnection(Connection):
    lease: SessionLease | None = None
    """Set once the application's listeners for the beginning of a transaction have run."""

    def close(self) -> None:
        # The pool would get the connection back with Waltz's transaction still open.
        if self.lease is not None and not self.lease.guard.is_over:
            self.lease._violate(refused_call("closing the connection"))
        super().close()

    def _begin_impl(self, transaction: RootTransaction) -> None:
        """The copy that a tried decision gets is in the trial's transaction already."""
        if self.lease is None:
            super()._begin_impl(transaction)

    def _rollback_impl(self) -> None:
        """Leaves the rollback to `SessionLease.release`.

        A session rolls back whenever a flush fails. If that reached the database, the state machine could not tell it
        from a statement that got past the guard, and would stop the partition. SQLAlchemy has no public hook for this.
        """
        if self.lease is None:
            super()._rollback_impl()


class _Silenced:
    """Stands in for a session's `after_commit` listeners, which SQLAlchemy also calls when a savepoint is released.

    Their effects would happen before the commit, and again in each retry and rebuild.
    """

    def __init__(self, listeners: Any) -> None:
        self._listeners = listeners

    def __call__(self, _session: Session) -> None:
        pass

    def __iter__(self) -> Iterator[object]:
        yield from self._listeners

    def __getattr__(self, name: str) -> Any:
        return getattr(self._listeners, name)


class SessionLease(Lease):
    """A connection that is lent to one session after another."""

    connection: _LeasedConnection

    def __init__(self, engine: Engine, pools: Pools, apply: Apply) -> None:
        self._engine = engine
        self._pools = pools
        self._apply = apply
        self._pool: Pool | None = None
        self._is_lent = self._bypasses_pool = False
        self._awaits_first_statement = False
        self._violation: DatabaseError | None = None

    def bypass_pool(self) -> None:
        self._bypasses_pool = True

    def begin(self, mode: Mode) -> None:
        self._mode = mode
        pool = copy_pool(self._engine) if self._bypasses_pool else self._pools.get(for_snapshot=mode == "read")
        try:
            pooled = pool.connect()
        except exc.TimeoutError as error:
            raise NoConnection(f"no database connection became free: {error}") from error
        try:
            self.connection = _LeasedConnection(self._engine, pooled)
        except BaseException:
            pooled.invalidate()
            raise
        self._pool = pool
        self._driver = pooled.driver_connection
        self.guard.watch.connection = self._driver
        # Listeners for "connect", "checkout" or "engine_connect" may have run statements that set up the connection.
        # The isolation level can't change in the transaction that those have opened.
        if self.connection.in_transaction():
            self.connection.commit()
        elif self._engine.dialect.name == "postgresql":
            pooled.commit()
        if isinstance(self._driver, sqlite3.Connection):
            disable_autocommit(self._driver, "sqlite")
        elif is_autocommit(self._driver) or is_autocommit(pooled.dbapi_connection):
            # Any level switches autocommit off. The state machine sets the level of the transaction.
            self.connection.execution_options(isolation_level="SERIALIZABLE")

    def start(self, statements: Sequence[str]) -> None:
        # If the state machine joins statements, its first text sets the isolation level.
        is_joined = self._engine.dialect.name == "postgresql" and self._mode != "autocommit" and not statements
        self._awaits_first_statement = is_joined and _has_begin_listeners(self.connection)
        if not self._awaits_first_statement:
            self._begin_with_listeners(statements[:1])
            super().start(statements)

    def _begin_with_listeners(self, isolation: Sequence[str]) -> None:
        """Runs the application's listeners for "begin" first, so that they can't override the isolation level."""
        if self._engine.dialect.name == "postgresql":
            # Their `SET LOCAL` has to last, so they run in Waltz's transaction. PostgreSQL accepts a level after a
            # query only if the transaction has that level already, so the first statement runs twice.
            super().start(isolation)
            self._transaction = self.connection.begin()
        else:
            self._transaction = self.connection.begin()
            # A listener may have opened a transaction, as many do on SQLite. The state machine has to open its own.
            self._dbapi().commit()
        if self._engine.dialect.name == "sqlite":
            execute_on(self._dbapi(), sqlite_access(read_only=self._mode == "read"))
        self.connection.lease = self
        event.listen(self.connection, "commit", _refuse_commit)

    def execute(self, sql: str) -> tuple[int, Sequence[Any] | None]:
        if self._awaits_first_statement:
            self._awaits_first_statement = False
            self._begin_with_listeners([sql.partition(";")[0]] if sql.startswith("SET TRANSACTION") else [])
        dbapi = self._dbapi()
        commits = self._mode == "autocommit"
        if not hasattr(self._driver, "pgconn"):
            return execute_on(dbapi, sql, commit=commits)
        try:
            return self._execute_directly(sql)
        finally:
            # A listener for "begin" may have opened a transaction. After an error, this rolls it back.
            if commits and _has_begin_listeners(self.connection):
                dbapi.commit()

    def _execute_directly(self, sql: str) -> tuple[int, Sequence[Any] | None]:
        in_transaction = self._mode != "autocommit"
        if self._engine.dialect.is_async:
            return await_(execute_directly_async(self._driver, sql, in_transaction=in_transaction))
        return execute_directly(self._driver, sql, in_transaction=in_transaction)

    def apply(self, transaction: Applied) -> None:
        self.may_keep_prepared = False
        token = _applying.set(self)
        try:
            self._apply(transaction, self)
        finally:
            _applying.reset(token)

    def borrow(self, guard: LoanGuard) -> SessionLease:
        borrowed = SessionLease(self._engine, self._pools, self._apply)
        connection = copy.copy(self.connection)
        # A new `Connection` would run the listeners for "engine_connect" inside the trial.
        connection.lease = borrowed
        connection._transaction = None
        connection._nested_transaction = None
        borrowed.connection = connection
        borrowed.guard = guard
        borrowed._mode = "read"
        borrowed._transaction = connection.begin()
        return borrowed

    def end_borrowing(self) -> None:
        self.connection._dbapi_connection = None
        self.connection.close()

    def translate(self, error: Exception) -> Exception:
        dialect = self._engine.dialect
        if not isinstance(error, dialect.loaded_dbapi.Error):
            return error
        translated = exc.DBAPIError.instance(None, None, error, dialect.loaded_dbapi.Error, dialect=dialect)
        translated.__cause__ = error
        return translated

    def commit(self) -> None:
        self._dbapi().commit()
        if getattr(self._driver, "in_transaction", False) is True:
            raise DatabaseError("the SQLite driver ignores `commit()`: remove `autocommit` from `connect_args`")

    def roll_back(self) -> None:
        dbapi = self._dbapi()
        keeps_prepared = hasattr(self._driver, "pgconn") and self.may_keep_prepared
        if keeps_prepared and can_roll_back_directly(self._driver, is_snapshot=self._mode == "read"):
            self._execute_directly("ROLLBACK")
        dbapi.rollback()

    def release(self, *, reusable: bool, clear_pool: bool) -> None:
        if self._pool is not None and not self.connection.closed:
            if not (reusable and self._pools.is_current(self._pool)):
                self.connection.invalidate()
            self.connection.close()
        # If the pool's ping was abandoned, only the watch has seen the connection.
        had_connection = self._pool is not None or self.guard.watch.connection is not None
        if clear_pool and had_connection and not self._bypasses_pool:
            self._pools.clear()

    @contextlib.contextmanager
    def lend(self, session: Session) -> Iterator[None]:
        """Lets the application use a new session of this connection, then finishes and closes the session."""
        self._is_lent = True
        try:
            session.connection(bind_arguments={"bind": self.connection})
            joined = session.get_transaction()
            event.listen(session, "before_commit", self._before_session_commit)
            event.listen(session, "after_begin", self._after_session_begin)
            events: Any = session.dispatch
            events.after_commit = _Silenced(events.after_commit.for_modify(events))
            yield
            if self.guard.is_over:
                # The application had left this snapshot open beyond its decision.
                return
            self._require_joined(session, joined)
            self._finish(session)
            self._require_joined(session, joined)
        finally:
            self._is_lent = False
            if not self.guard.is_inherited:
                # After a failure, rolling back to open savepoints may fail too, which must not hide the cause.
                with contextlib.suppress(Exception):
                    session.close()

    def _finish(self, session: Session) -> None:
        """Does what `Session.commit` does before the database commits, so hooks run once for each log transaction."""
        while (savepoint := session.get_nested_transaction()) is not None:
            savepoint.commit()
        if self._mode == "write":
            event.remove(session, "before_commit", self._before_session_commit)
            session.dispatch.before_commit(session)
            for listener in session.dispatch.after_commit:
                _warn_of_after_commit(getattr(listener, "__qualname__", type(listener).__name__))
        # Listeners of a flush may change further objects.
        for _ in range(_MOST_FLUSHES):
            session.flush()
            if not (session.new or session.dirty or session.deleted):
                return
        raise DatabaseError(f"the session still has changes after {_MOST_FLUSHES} flushes: check its flush listeners")

    def _dbapi(self) -> PoolProxiedConnection:
        """The DB-API connection, which is not affected by what SQLAlchemy believes about the transaction."""
        if self.connection.closed or self.connection.invalidated or not self.connection.connection.is_valid:
            raise NoConnection("the database connection was closed or invalidated during the transaction")
        return self.connection.connection

    def _require_intact(self) -> None:
        if self._violation is not None:
            raise self._violation
        if not self._transaction.is_active:
            raise DatabaseError(
                "the database transaction was rolled back, by `rollback()` or by a failed flush: "
                "use `begin_nested()` around changes that may fail"
            ) from self.guard.last_error

    def _require_joined(self, session: Session, joined: SessionTransaction | None) -> None:
        self._require_intact()
        if session.get_transaction() is not joined:
            raise refused_call("committing, closing or rolling back the session")

    def _violate(self, error: DatabaseError) -> None:
        """Raises the error, now and at the end: catching it must not let the transaction commit."""
        self._violation = error
        raise error

    def _before_session_commit(self, session: Session) -> None:
        if not session.in_nested_transaction():
            self._violate(refused_call("`session.commit()`"))

    def _after_session_begin(self, _session: Session, _transaction: object, connection: Connection) -> None:
        if connection is not self.connection:
            self._violate(_outside(connection))

    def _before_statement(self, connection: Connection, cursor: Any, statement: str) -> None:
        if connection is not self.connection:
            if self._is_lent and relation(connection, self._engine).is_same_database:
                self._violate(_outside(connection))
        else:
            self.guard.check(statement, cursor)
            self._require_intact()
            self.guard.begin_wait()


def new_marks(
    new_runtime: Callable[[], Runtime],
    engine: Engine,
    pools: PerProcess[Pools],
    apply: Apply,
    application: Application,
    table: str | Table,
    patience: float,
    owned_tables: Iterable[OwnedTable],
) -> Marks[SessionLease]:
    """Creates the `Marks` of an engine. A `Table` is one that the application's migrations create."""
    if (dialect := DIALECTS.get(engine.dialect.name)) is None:
        raise DatabaseError(f"Waltz does not support {engine.dialect.name}, only {', '.join(DIALECTS)}")
    if not (owned := table_names(engine, owned_tables)):
        raise TypeError(
            "a database has to name the tables that `apply` writes, so that nothing else can change them: pass "
            "`owned_tables=[Account, Order]`, with mapped classes, tables or their names"
        )
    declare(engine, owned)
    return Marks(
        lambda: SessionLease(engine, pools.get(), apply),
        application,
        # A trial has several statements between two decisions.
        joins_statements=application.trials is not None and engine.dialect.driver in ("psycopg", "psycopg2"),
        has_begin_hooks=lambda: _has_begin_listeners(engine),
        dialect=dialect,
        table=table if isinstance(table, str) else table.fullname,
        # SQLite's drivers open no transaction before a query.
        explicit_begin=dialect == "sqlite",
        create_table=isinstance(table, str),
        patience=patience,
        owned_tables=owned,
        new_runtime=new_runtime,
    )


def _has_begin_listeners(target: Engine | Connection) -> bool:
    """A listener for "engine_connect" may add some to each connection."""
    return len(target.dispatch.begin) + len(target.dispatch.engine_connect) > 0


@functools.cache
def _warn_of_after_commit(listener: str) -> None:
    """Warns once for each listener."""
    logging.getLogger("waltz").warning(
        "the `after_commit` listener %s does not run after `apply`, because Waltz never commits a session: "
        "use a worker for effects that follow a commit",
        listener,
    )


def _refuse_commit(connection: _LeasedConnection) -> None:
    assert connection.lease is not None
    connection.lease._violate(refused_call("`commit()`"))


def _outside(connection: Connection) -> DatabaseError:
    return DatabaseError(
        f"another connection to {connection.engine.url!r} would work outside of Waltz's database transaction: "
        "use only the session that Waltz provides"
    )


# These listen to all engines, because another engine can lead to the same database.
@event.listens_for(Engine, "before_cursor_execute")
def _before_cursor_execute(connection: Connection, cursor: Any, statement: str, *_: object) -> None:
    lease = connection.lease if isinstance(connection, _LeasedConnection) else _applying.get()
    if lease is not None:
        lease._before_statement(connection, cursor, statement)
    if not isinstance(connection, _LeasedConnection):
        refuse_bypass(connection, cursor, statement)


@event.listens_for(Engine, "after_cursor_execute")
def _after_cursor_execute(
    connection: Connection, cursor: Any, _statement: str, _parameters: object, context: Any, _many: bool
) -> None:
    if isinstance(connection, _LeasedConnection) and connection.lease is not None:
        guard = connection.lease.guard
        guard.end_wait()
        guard.has_results = True
        is_lazy = getattr(context, "_is_server_side", False) or (
            isinstance(cursor, sqlite3.Cursor) and guard.fetches_lazily(cursor)
        )
        if is_lazy and context is not None and type(context.cursor) is not Streaming:
            context.cursor = Streaming(context.cursor, guard)


@event.listens_for(Engine, "handle_error")
def _handle_error(context: ExceptionContext) -> None:
    connection = context.connection
    if isinstance(connection, _LeasedConnection) and connection.lease is not None:
        guard = connection.lease.guard
        guard.failed(context.sqlalchemy_exception or context.original_exception)
        if isinstance(guard, LoanGuard):
            # Only the trial may close its connection.
            guard.loan.is_broken |= context.is_disconnect
            context.is_disconnect = False
            guard.end_wait()
        elif isinstance(context.original_exception, Exception):
            # After a cancellation, the wait goes on while SQLAlchemy closes the connection.
            guard.end_wait()
