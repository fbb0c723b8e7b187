"""Performs the state machine's steps on a Django connection, and keeps the ORM inside its transaction."""

import contextlib
import copy
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from django.db import connections
from django.db import transaction as django_transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from .._errors import DatabaseError
from .._execution.callbacks import logger
from .._sql.borrowing import LoanGuard
from .._sql.drivers import NoConnection, disable_autocommit, sqlite_access
from .._sql.guard import Streaming
from .._sql.lease import Applied, Lease, Mode, execute_on
from .._sql.pool import Pool, Pooled
from .._sql.psycopg import execute_directly
from .._sql.watchdog import bounded, connecting
from .._support.functions import finished
from ._write_guard import leave_unguarded, refuse_bypass

# The state machine recognizes a working session by its transaction, which has ended when hooks run.
_SECONDS_FOR_STATEMENT_OF_HOOK = 15 * 60


def open_connection(alias: str) -> BaseDatabaseWrapper:
    """Opens a connection with the settings of `alias` that belongs to Waltz and not to a thread."""
    # In the `apply` of a rebuild, the copy's connection stands in for the serving alias.
    original = connections[alias] if connections[alias].alias == alias else connections.create_connection(alias)
    connection: BaseDatabaseWrapper = original.copy()
    leave_unguarded(connection)
    connection.settings_dict.update(AUTOCOMMIT=True, CONN_MAX_AGE=None, CONN_HEALTH_CHECKS=False)
    # Django's own pool is shared with requests and with forked children. An immediate or exclusive SQLite
    # transaction would let a snapshot block `apply`.
    for option in ("pool", "transaction_mode"):
        connection.settings_dict["OPTIONS"].pop(option, None)
    connection.inc_thread_sharing()
    if connection.vendor != "sqlite":
        # Django also connects by itself, after a rollback has failed.
        connect = connection.get_new_connection
        vars(connection)["get_new_connection"] = lambda parameters: connecting(lambda: connect(parameters))
    # Receivers of `connection_created` expect their queries to reach the new connection, also through the ORM.
    former = connections[alias]
    connections[alias] = connection
    try:
        connection.ensure_connection()
    finally:
        connections[alias] = former
    return connection


def _refuse_after_snapshot(*_: object) -> None:
    raise DatabaseError("the snapshot of this cursor is over")


class OrmLease(Lease):
    """Makes a connection of Waltz's pool the current thread's connection for `alias`."""

    def __init__(self, alias: str, pool: Pool[BaseDatabaseWrapper], apply: Callable[[Applied], object]) -> None:
        self._alias = alias
        self._pool = pool
        self._apply = apply
        self._pooled: Pooled[BaseDatabaseWrapper] | None = None
        self._atomic = contextlib.ExitStack()
        self._wrappers = contextlib.ExitStack()
        self._violation: DatabaseError | None = None

    def bypass_pool(self) -> None:
        self._pool = self._pool.unpooled()

    def begin(self, mode: Mode) -> None:
        self._mode = mode
        self._others = {alias: connections[alias] for alias in connections}
        self._pooled = self._pool.take(for_snapshot=mode == "read")
        connections[self._alias] = self._connection = self._pooled.connection
        self.guard.watch.connection = self._connection.connection
        if self._connection.vendor == "sqlite":
            self.execute(sqlite_access(read_only=mode == "read"))
        if mode != "autocommit":
            self._atomic.enter_context(django_transaction.atomic(self._alias))
            if self._connection.vendor == "sqlite":
                # Django only sends BEGIN, and leaves the driver in autocommit mode.
                disable_autocommit(self._connection.connection, "sqlite")

    def execute(self, sql: str) -> tuple[int, Sequence[Any] | None]:
        connection = self._connection
        if connection.closed_in_transaction:
            raise NoConnection("the database connection was closed during the transaction")
        # Django's own cursor refuses statements after an error, but the state machine has to ask the database.
        with connection.wrap_database_errors:
            if hasattr(connection.connection, "pgconn"):
                return execute_directly(connection.connection, sql, in_transaction=self._mode != "autocommit")
            return execute_on(connection.connection, sql)

    def apply(self, transaction: Applied) -> None:
        earlier = len(self._connection.run_on_commit)
        with self.lend():
            finished(self._apply(transaction), "apply")
        # Without a commit now, the hooks would see the rows of later transactions, depending on the size of the batch.
        if len(self._connection.run_on_commit) > earlier and not self.guard.request_commit():
            del self._connection.run_on_commit[earlier:]

    def borrow(self, guard: LoanGuard) -> OrmLease:
        borrowed = OrmLease(self._alias, self._pool, self._apply)
        connection = copy.copy(self._connection)
        connection.run_on_commit = []
        connection.savepoint_ids = []
        connection.atomic_blocks = connection.atomic_blocks.copy()
        connection.execute_wrappers = connection.execute_wrappers.copy()
        # If the decision was evicted just now, this keeps the copy from connecting or committing.
        connection.in_atomic_block = True
        borrowed.guard = guard
        borrowed._mode = "read"
        borrowed._others = {alias: connections[alias] for alias in connections}
        connections[self._alias] = borrowed._connection = connection
        return borrowed

    def end_borrowing(self) -> None:
        self._wrappers.close()
        connections[self._alias] = self._others[self._alias]
        # A cursor that the decision has kept must not reach the trial.
        self._connection.execute_wrappers.append(_refuse_after_snapshot)

    @contextlib.contextmanager
    def set_aside(self) -> Iterator[None]:
        connections[self._alias] = self._others[self._alias]
        try:
            yield
        finally:
            connections[self._alias] = self._connection

    def commit(self) -> None:
        # Django would run the hooks as part of the commit, and a hook's exception would look like a failed commit.
        self._hooks = self._connection.run_on_commit
        self._connection.run_on_commit = []
        self._atomic.close()

    def run_hooks(self, is_broken: bool) -> None:
        if is_broken:
            # Django then connects again for a hook that needs it.
            with contextlib.suppress(Exception):
                self._connection.close()
        for _, hook, *_ in self._hooks:
            try:
                with self._connection.execute_wrapper(self._bounded), self._connection.execute_wrapper(refuse_bypass):
                    finished(hook(), "on_commit")
            except Exception:
                logger.exception("the on_commit hook %r failed; its transaction stays applied", hook)

    def roll_back(self) -> None:
        if self._connection.in_atomic_block:
            self._connection.set_rollback(True)
            self._atomic.close()

    def release(self, *, reusable: bool, clear_pool: bool) -> None:
        if self._pooled is None:
            return
        # A stale snapshot is released even if the application has left it open.
        self._wrappers.close()
        connections[self._alias] = self._others[self._alias]
        is_idle = not self._connection.in_atomic_block and self._connection.connection is not None
        self._pool.give_back(self._pooled, reusable=reusable and is_idle)
        if clear_pool:
            self._pool.clear()

    @contextlib.contextmanager
    def lend(self) -> Iterator[None]:
        """Lets the application use the ORM, and then checks that the transaction can still commit."""
        connection = self._connection
        with self._wrappers as wrappers:
            wrappers.enter_context(connection.execute_wrapper(self._guarded))
            for other in self._others.values():
                wrappers.enter_context(other.execute_wrapper(self._refused))
            yield
        if self._violation is not None:
            raise self._violation
        if self.guard.is_over:
            return
        # In both cases, Django would leave the outermost `atomic()` silently without a commit.
        if connection.needs_rollback:
            raise DatabaseError(
                "the database transaction is marked for rollback, by `set_rollback()`, `close()` or an error that "
                "was caught: use a nested `atomic()` around changes that may fail"
            ) from self.guard.last_error
        if connection.savepoint_ids or not connection.in_atomic_block:
            raise DatabaseError("an `atomic()` block was entered and not left, or the reverse")
        if self._mode == "read" and connection.run_on_commit:
            raise DatabaseError("a snapshot never commits, so `on_commit` can't be used in it: use it in `apply`")

    def _guarded(self, execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: dict[str, Any]) -> Any:
        wrapper = context["cursor"]
        self.guard.check(sql, wrapper.cursor)
        if many and isinstance(params, Iterator):
            # A generator is the application's code, whose time is not a wait for the database.
            params = list(params)
        result = self.guard.waiting(execute, sql, params, many, context)
        if self.guard.fetches_lazily(wrapper.cursor) and type(wrapper.cursor) is not Streaming:
            wrapper.cursor = Streaming(wrapper.cursor, self.guard)
        return result

    def _bounded(self, execute: Callable[..., Any], *arguments: Any) -> Any:
        with bounded(_SECONDS_FOR_STATEMENT_OF_HOOK) as watch:
            watch.connection = self._connection.connection
            return execute(*arguments)

    def _refused(self, _execute: object, _sql: object, _params: object, _many: bool, context: dict[str, Any]) -> Any:
        self._violation = DatabaseError(
            f"another connection, of the alias {context['connection'].alias!r}, would work outside of Waltz's "
            f"database transaction: route all queries of `apply` and of decisions to {self._alias!r}"
        )
        raise self._violation
