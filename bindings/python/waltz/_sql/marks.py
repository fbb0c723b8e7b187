"""Drives the Rust state machine that applies each transaction exactly once.

The state machine owns the SQL, the retries and every other rule. An `Operation` only performs its steps, on a
`Lease` that the DB-API layer, SQLAlchemy or Django provides.
"""

import copy
import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, closing, nullcontext
from typing import Any

from .._errors import DatabaseError
from .._execution.callbacks import DatabaseCallbacks
from .._execution.caller import Caller, current_caller
from .._execution.decision import Decision
from .._gevent import psycopg2_blocks_greenlets
from .._native import Object, Transaction, library
from .._support.loop import Calls
from .._support.process import PerProcess
from .._values import Position, micros
from .application import Application, texts
from .attempts import Unclaimed
from .borrowing import LentSnapshot
from .lease import Lease
from .operation import Operation, Options
from .runtime import Runtime
from .snapshot import RunValidation, Snapshot
from .trial import TrialOperation, Wait

# Stands in for an infinite `patience`.
_A_CENTURY = 100 * 365 * 86400


class Marks[L: Lease]:
    """The operations on one marks table. Each returns once the state machine has finished it."""

    def __init__(
        self,
        new_lease: Callable[[], L],
        application: Application,
        *,
        dialect: str,
        table: str,
        explicit_begin: bool,
        create_table: bool,
        patience: float,
        owned_tables: Iterable[str] = (),
        joins_statements: bool = False,
        has_begin_hooks: Callable[[], bool] = lambda: False,
        new_runtime: Callable[[], Runtime] = Runtime,
    ) -> None:
        self._has_trials = application.trials is not None
        takes_turns = dialect == "postgresql" and self._has_trials and not application.independent_partitions
        self._turn = PerProcess(threading.Lock) if takes_turns else None
        self._has_begin_hooks = has_begin_hooks
        self.read_model_kinds = application.read_model_kinds
        settings = (
            dialect, joins_statements, table, explicit_begin, create_table, micros(min(patience, _A_CENTURY)),
            application.events, application.skip_imports, application.trials, application.independent_partitions,
            application.skip_transactions, texts(owned_tables), application.generated_columns,
        )  # fmt: skip
        self._machine: PerProcess[Object] = PerProcess(lambda: library.ask("marks", *settings))
        self._new_lease, self._unclaimed = new_lease, PerProcess(Unclaimed)
        self.prepare: Callable[[], object] = lambda: None
        """Runs before each operation but `migrate`, which it may call."""
        is_watched = bool(self._machine.get().ask("is_watched"))
        self._options = Options(new_runtime, is_watched, dialect == "sqlite", application.applies_together)
        self.has_one_writer = bool(self._machine.get().ask("has_one_writer"))

    def set_server_dialect(self, dialect: str, joins_statements: bool) -> None:
        """Replaces the dialect of this process's state machine, before its first operation."""
        self._machine.get().ask("set_dialect", dialect, joins_statements)
        self._options = self._options._replace(is_watched=bool(self._machine.get().ask("is_watched")))

    def with_leases(self, new_lease: Callable[[], L]) -> Marks[L]:
        """The same state machine, which knows the followed logs, on other connections."""
        other = copy.copy(self)
        other._new_lease = new_lease
        return other

    def for_client(self, *, overrides_apply: bool) -> Object:
        """The native object from which a client learns whether to run trials, and which partitions it only observes."""
        if overrides_apply and self._has_trials:
            raise TypeError(
                "a database with trials can't override `apply_some`, which never gets the transactions that a trial "
                "commits: move that code into the `apply` function, or pass `trials=False`"
            )
        return self._machine.get()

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
        # A fingerprint is stored while trials run, which lock the marks table against writes.
        is_beside_trials = isinstance(request, list) and request[0] == "store_fingerprint"
        with self._local_turn() if is_beside_trials else nullcontext():
            return self._run("fact", request)

    def follow(self, partition: int, log: str, former: Position | None) -> None:
        self._run("follow", partition, log, former)

    def apply_some(self, ready: Sequence[Transaction]) -> int:
        events = [one.event for one in ready]
        groups = [one.group_continues for one in ready]
        imports = [one.import_id for one in ready]
        with self._local_turn():
            count: int = self._run("apply", ready[0].partition, ready[0].id, events, groups, imports, ready=ready)
        return count

    def run_trial(self, trial: Object, wait: Wait) -> None:
        native = trial.ask("start", not self._has_begin_hooks())
        caller = current_caller()
        interruption = None if caller is None else caller.interruption
        operation = TrialOperation(self._machine.get(), native, wait, self._new_lease, self._options, interruption)
        operation.watch.unclaimed = self._unclaimed.get()
        with self._local_turn(), closing(operation):
            operation.run()

    def snapshot(
        self, decision: Decision | None, run_validation: RunValidation | None = None
    ) -> AbstractContextManager[L]:
        """Enter the result at once."""
        caller = current_caller() if decision is None else decision._caller
        if caller is not None and caller.is_submitted:
            if caller.loan is not None and caller.loan.is_for(self._machine.get()):
                return LentSnapshot(caller.loan, caller, self._options.new_runtime())
            if self._has_trials and decision is not None and not caller.is_final:
                raise DatabaseError(
                    "this database has trials, but the decision does not run in one of them: submit it with a client "
                    "whose `callbacks` are the database itself and not a wrapper, or pass `trials=False`"
                )
        arguments = (None, None) if decision is None else (decision.partition, decision.mark)
        operation = self._start("snapshot", arguments, caller)
        if caller is not None and caller.asker is not None and not caller.has_ended:
            operation.report_reads_to(caller.asker)
        if caller is not None and caller.is_submitted and caller.deadline is not None:
            operation.watch.deadline = caller.deadline
            operation.watch.pool_wait = self._pool_wait
        return Snapshot(operation, decision, caller, run_validation)

    def run_check(self, new_operation: Callable[[Callable[[], L], Options], Operation[L]]) -> None:
        with closing(new_operation(self._new_lease, self._options)) as operation:
            operation.run()

    def _local_turn(self) -> AbstractContextManager[object]:
        """A greenlet that waits for its turn in a blocking driver would also stop the greenlet that has the turn."""
        return self._turn.get() if self._turn is not None and psycopg2_blocks_greenlets() else nullcontext()

    def _pool_wait(self, seconds_left: float) -> float:
        microseconds: int = self._machine.get().ask("pool_wait", micros(min(seconds_left, _A_CENTURY)))
        return microseconds / 1e6

    def _run(self, name: str, *arguments: object, ready: Sequence[Transaction] = ()) -> Any:
        operation = self._start(name, arguments, current_caller())
        try:
            return operation.run(ready)
        finally:
            operation.close()

    def _start(self, name: str, arguments: tuple[object, ...], caller: Caller | None) -> Operation[L]:
        if name != "migrate":
            self.prepare()
        interruption = None if caller is None else caller.interruption
        operation = Operation(self._machine.get().ask(name, *arguments), self._new_lease, self._options, interruption)
        operation.watch.unclaimed = self._unclaimed.get()
        return operation


class MarksCallbacks[L: Lease](DatabaseCallbacks):
    """Synchronous callbacks that keep their position in a marks table."""

    _marks: Marks[L]

    def position(self, partition: int) -> Position:
        return self._marks.position(partition)

    def _read_stored_mark(self, partition: int) -> int | None:
        return self._marks.stored_mark(partition) if type(self).position is MarksCallbacks.position else None

    def _fact(self, request: object) -> object:
        return self._marks.fact(request)

    def _native_marks(self) -> Object:
        return self._marks.for_client(overrides_apply=type(self).apply_some is not MarksCallbacks.apply_some)

    def _run_trial(self, trial: Object, calls: Calls | None) -> None:
        self._marks.run_trial(trial, lambda operation: operation.ask_in_background("wait"))

    def follow(self, partition: int, log: str, former: Position | None) -> None:
        self._marks.follow(partition, log, former)

    def apply(self, transaction: Transaction) -> None:
        self.apply_some([transaction])

    def apply_some(self, ready: Sequence[Transaction]) -> int:
        return self._marks.apply_some(ready)
