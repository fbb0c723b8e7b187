"""Drives the Rust state machine that applies each transaction exactly once.

The state machine owns the SQL, the retries and every other rule. This module only performs its steps, on a
`Lease` that the DB-API layer, SQLAlchemy or Django provides.
"""

import contextlib
import copy
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Generic, Literal, TypeVar

from ._callbacks import DatabaseCallbacks, logger
from ._decision import Decision
from ._drivers import describe
from ._errors import DatabaseError, DatabaseWentBack
from ._guard import Guard
from ._native import Object, ProcessLocal, Transaction, library
from ._process import PerProcess
from ._tracing import applying
from ._values import Position, micros

T = TypeVar("T")
Mode = Literal["autocommit", "write", "read"]
SkipRecords = Literal["nothing", "bookkeeping", "workers"]
Applied = Transaction | list[Transaction]
"""The first argument of the application's `apply` or `apply_together`."""

# Stands in for an infinite `patience`.
_A_CENTURY = 100 * 365 * 86400


class Lease(ABC):
    """The use of one connection, from the state machine's step "begin" to its step "release"."""

    guard: Guard
    """Checks the application's statements. It is set before `begin`."""

    @abstractmethod
    def begin(self, mode: Mode) -> None:
        """Takes a connection and, unless the mode is "autocommit", prepares it for a transaction."""

    def start(self, statements: Sequence[str]) -> None:
        """Follows `begin`, and runs the statements that open the transaction and set its isolation level."""
        for sql in statements:
            self.execute(sql)

    @abstractmethod
    def execute(self, sql: str) -> tuple[int, Sequence[Any] | None]:
        """Runs a statement of the state machine, unguarded. Returns the row count and the first row."""

    @abstractmethod
    def apply(self, transaction: Applied) -> None:
        """Calls the application, and sends all its changes to the database."""

    @abstractmethod
    def commit(self) -> None:
        """Commits the transaction."""

    @abstractmethod
    def release(self, discard: bool) -> None:
        """Rolls back and returns the connection, also after `begin` failed. `discard` closes it instead."""


def execute_on(connection: Any, sql: str, *, commit: bool = False) -> tuple[int, Sequence[Any] | None]:
    """Implements `Lease.execute` on a DB-API connection. `commit` emulates autocommit, which the DB-API lacks."""
    try:
        with contextlib.closing(connection.cursor()) as cursor:
            cursor.execute(sql)
            rows = [] if cursor.description is None else cursor.fetchall()
            count = max(cursor.rowcount, 0) if cursor.description is None else len(rows)
    except Exception:
        if commit:
            # The statement's own error says more than that of a broken connection's rollback.
            with contextlib.suppress(Exception):
                connection.rollback()
        raise
    if commit:
        connection.commit()
    if not rows:
        return count, None
    # The application may have told its driver to return rows as mappings.
    return count, list(rows[0].values() if hasattr(rows[0], "values") else rows[0])


def dispatching(apply: Callable[..., T], apply_together: Callable[..., T] | None) -> Callable[..., T]:
    """Combines the application's handlers into one function, whose first argument is `Applied`."""
    if apply_together is None:
        return apply
    return lambda applied, *others: (apply_together if isinstance(applied, list) else apply)(applied, *others)


L = TypeVar("L", bound=Lease)


class Marks(Generic[L]):
    """The operations on one marks table. Each returns once the state machine has finished it."""

    def __init__(
        self,
        new_lease: Callable[[], L],
        *,
        dialect: str,
        table: str,
        explicit_begin: bool,
        create_table: bool,
        patience: float,
        skip: SkipRecords,
        skip_imports: Iterable[str],
        applies_together: bool,
        joins_statements: bool = False,
    ) -> None:
        self.applies_together = applies_together
        imports = [skip_imports] if isinstance(skip_imports, str) else list(skip_imports)
        timeout = micros(min(patience, _A_CENTURY))
        settings = dialect, joins_statements, table, explicit_begin, create_table, timeout, skip, imports
        self._machine: PerProcess[Object] = PerProcess(lambda: library.ask("marks", *settings))
        self._new_lease = new_lease
        self.has_one_writer = bool(self._machine.get().ask("has_one_writer"))

    def with_leases(self, new_lease: Callable[[], L]) -> "Marks[L]":
        """The same state machine, which knows the followed logs, on other connections."""
        other = copy.copy(self)
        other._new_lease = new_lease
        return other

    def sleep(self, seconds: float) -> None:
        """Pauses before a failed database operation is retried."""
        time.sleep(seconds)

    def load(self, transactions: Sequence[Transaction]) -> list[int]:
        """Loads the data of lazy transactions, and returns the lengths."""
        return [len(transaction.data) for transaction in transactions]

    def migrate(self, tables: Sequence[str]) -> None:
        self._run("migrate", tables)

    def position(self, partition: int) -> Position:
        return Position(*self._run("position", partition))

    def stored_mark(self, partition: int) -> int:
        mark: int = self._run("stored_mark", partition)
        return mark

    def follow(self, partition: int, log: str, former: Position | None) -> None:
        self._run("follow", partition, log, former)

    def apply_some(self, ready: Sequence[Transaction]) -> int:
        events, groups = [one.event for one in ready], [one.group_continues for one in ready]
        imports = [one.import_id for one in ready]
        count: int = self._run("apply", ready[0].partition, ready[0].id, events, groups, imports, ready=ready)
        return count

    @contextlib.contextmanager
    def snapshot(self, decision: Decision | None) -> Iterator[L]:
        """Yields a lease with an open read transaction, and tells the decision the mark of that state."""
        arguments = (None, None) if decision is None else (decision.partition, decision.mark)
        operation = _Operation(self, self._machine.get().ask("snapshot", *arguments))
        try:
            mark = operation.run(())
            if decision is not None:
                decision.computed_at(mark)
            yield operation.lease
        finally:
            operation.close()

    def _run(self, name: str, *arguments: object, ready: Sequence[Transaction] = ()) -> Any:
        operation = _Operation(self, self._machine.get().ask(name, *arguments))
        try:
            return operation.run(ready)
        finally:
            operation.close()


class _Operation(Generic[L]):
    """The driver loop for one operation of the state machine."""

    lease: L

    def __init__(self, marks: Marks[L], native: Object) -> None:
        self._marks, self._native = marks, native
        self._held: ProcessLocal[L] | None = None
        """Set until `lease` is released. It keeps a forked child from finalizing the connection."""

    def run(self, ready: Sequence[Transaction]) -> Any:
        errors: list[Exception] = []
        step = self._native.ask("next")
        while step[0] not in ("done", "failed"):
            if step[0] == "apply_together" and not self._marks.applies_together:
                step = self._native.ask("decline")
                continue
            try:
                reply = self._perform(step, ready)
            except Exception as error:
                errors.append(error)
                failure = describe(error, from_driver=step[0] not in ("apply", "apply_together", "load"))
                step = self._native.ask("fail", len(errors) - 1, *failure)
            else:
                step = self._native.ask("next", *reply)
        if step[0] == "done":
            return step[1]
        _, kind, message, number = step
        cause = None if number is None else errors[number]
        if cause is not None and kind in ("application", "database"):
            if kind == "database" and sys.version_info >= (3, 11):
                cause.add_note(f"Waltz: {message}")
            raise cause
        raise (DatabaseWentBack if kind == "went_back" else DatabaseError)(message) from cause

    def close(self, discard: bool = False) -> None:
        """Releases the connection, if one is held. A forked child leaves its parent's connection alone."""
        if self._held is None or self._native.inherited:
            return
        self._held, self.lease.guard.is_over = None, True
        try:
            self.lease.release(discard)
        except Exception:
            logger.debug("releasing a database connection failed", exc_info=True)

    def _perform(self, step: list[Any], ready: Sequence[Transaction]) -> tuple[object, ...]:
        """Performs one step, and returns the reply to it."""
        match step:
            case ["apply", index]:
                with applying(ready[index]):
                    self.lease.apply(ready[index])
            case ["execute", sql]:
                return self.lease.execute(sql)
            case ["begin", mode, statements]:
                self.lease = self._marks._new_lease()
                self.lease.guard, self._held = Guard(self._native), ProcessLocal(self.lease)
                self.lease.begin(mode)
                self.lease.start(statements)
            case ["apply_together", indexes]:
                self.lease.apply([ready[index] for index in indexes])
            case ["commit"]:
                self.lease.commit()
            case ["release", discard]:
                self.close(bool(discard))
            case ["load", indexes]:
                some = [ready[index] for index in indexes]
                return self._marks.load(some), [transaction.group_continues for transaction in some]
            case ["sleep", microseconds]:
                self._marks.sleep(microseconds / 1e6)
            case ["warn", text]:
                logger.warning("%s", text)
            case _:
                raise AssertionError(f"the native library asks for an unknown step: {step}")
        return ()


class MarksCallbacks(DatabaseCallbacks, Generic[L]):
    """Synchronous callbacks that keep their position in a marks table."""

    _marks: Marks[L]

    def position(self, partition: int) -> Position:
        return self._marks.position(partition)

    def _read_stored_mark(self, partition: int) -> int | None:
        return self._marks.stored_mark(partition) if type(self).position is MarksCallbacks.position else None

    def follow(self, partition: int, log: str, former: Position | None) -> None:
        self._marks.follow(partition, log, former)

    def apply(self, transaction: Transaction) -> None:
        self.apply_some([transaction])

    def apply_some(self, ready: Sequence[Transaction]) -> int:
        return self._marks.apply_some(ready)
