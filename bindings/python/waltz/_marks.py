"""Drives the Rust state machine that applies each transaction exactly once.

The state machine owns the SQL, the retries and every other rule. An `Operation` only performs its steps, on a
`Lease` that the DB-API layer, SQLAlchemy or Django provides.
"""

import copy
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Generic, Literal, TypeVar

from ._attempts import Unclaimed
from ._callbacks import DatabaseCallbacks
from ._caller import Caller, current_caller
from ._decision import Decision
from ._native import Object, Transaction, library
from ._operation import L, Operation, Options
from ._process import PerProcess
from ._runtime import Runtime
from ._snapshot import RunValidation, Snapshot
from ._values import Position, micros

T = TypeVar("T")
SkipRecords = Literal["nothing", "bookkeeping", "workers"]

# Stands in for an infinite `patience`.
_A_CENTURY = 100 * 365 * 86400


def dispatching(apply: Callable[..., T], apply_together: Callable[..., T] | None) -> Callable[..., T]:
    """Combines the application's handlers into one function, whose first argument is `Applied`."""
    if apply_together is None:
        return apply
    return lambda applied, *others: (apply_together if isinstance(applied, list) else apply)(applied, *others)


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
        new_runtime: Callable[[], Runtime] = Runtime,
    ) -> None:
        imports = [skip_imports] if isinstance(skip_imports, str) else list(skip_imports)
        timeout = micros(min(patience, _A_CENTURY))
        settings = dialect, joins_statements, table, explicit_begin, create_table, timeout, skip, imports
        self._machine: PerProcess[Object] = PerProcess(lambda: library.ask("marks", *settings))
        self._new_lease, self._unclaimed = new_lease, PerProcess(Unclaimed)
        self._options = Options(new_runtime, bool(self._machine.get().ask("is_watched")), applies_together)
        self.has_one_writer = bool(self._machine.get().ask("has_one_writer"))

    def with_leases(self, new_lease: Callable[[], L]) -> "Marks[L]":
        """The same state machine, which knows the followed logs, on other connections."""
        other = copy.copy(self)
        other._new_lease = new_lease
        return other

    def close(self) -> None:
        """Closes the connections that no pool has received."""
        self._unclaimed.get().clear()

    def migrate(self, tables: Sequence[str]) -> None:
        self._run("migrate", tables)

    def position(self, partition: int) -> Position:
        return Position(*self._run("position", partition))

    def stored_mark(self, partition: int) -> int:
        mark: int = self._run("stored_mark", partition)
        return mark

    def fact(self, request: object) -> object:
        return self._run("fact", request)

    def follow(self, partition: int, log: str, former: Position | None) -> None:
        self._run("follow", partition, log, former)

    def apply_some(self, ready: Sequence[Transaction]) -> int:
        events, groups = [one.event for one in ready], [one.group_continues for one in ready]
        imports = [one.import_id for one in ready]
        count: int = self._run("apply", ready[0].partition, ready[0].id, events, groups, imports, ready=ready)
        return count

    def snapshot(self, decision: Decision | None, run_validation: RunValidation | None = None) -> Snapshot[L]:
        """Enter the result at once."""
        arguments = (None, None) if decision is None else (decision.partition, decision.mark)
        caller = current_caller() if decision is None else decision._caller
        return Snapshot(self._start("snapshot", arguments, caller), decision, caller, run_validation)

    def _run(self, name: str, *arguments: object, ready: Sequence[Transaction] = ()) -> Any:
        operation = self._start(name, arguments, current_caller())
        try:
            return operation.run(ready)
        finally:
            operation.close()

    def _start(self, name: str, arguments: tuple[object, ...], caller: Caller | None) -> Operation[L]:
        interruption = None if caller is None else caller.interruption
        operation = Operation(self._machine.get().ask(name, *arguments), self._new_lease, self._options, interruption)
        operation.watch.unclaimed = self._unclaimed.get()
        return operation


class MarksCallbacks(DatabaseCallbacks, Generic[L]):
    """Synchronous callbacks that keep their position in a marks table."""

    _marks: Marks[L]

    def position(self, partition: int) -> Position:
        return self._marks.position(partition)

    def _read_stored_mark(self, partition: int) -> int | None:
        return self._marks.stored_mark(partition) if type(self).position is MarksCallbacks.position else None

    def _fact(self, request: object) -> object:
        return self._marks.fact(request)

    def follow(self, partition: int, log: str, former: Position | None) -> None:
        self._marks.follow(partition, log, former)

    def apply(self, transaction: Transaction) -> None:
        self.apply_some([transaction])

    def apply_some(self, ready: Sequence[Transaction]) -> int:
        return self._marks.apply_some(ready)
