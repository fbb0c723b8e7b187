"""Has the state machine validate each snapshot, in whichever way the application leaves it."""

import contextlib
from collections.abc import Callable
from typing import cast

from .._errors import StaleSnapshot
from .._execution.caller import Caller
from .._execution.decision import Decision
from .._gevent import thread_or_greenlet
from .drivers import describe
from .lease import Lease
from .operation import Operation

type RunValidation = Callable[[Callable[[], None]], object]


class Snapshot[L: Lease]:
    """A context manager for a lease with an open read transaction. It tells the decision the mark of that state.

    If the decision ends before the block, the snapshot is validated then, through `run_validation` if that is given.
    """

    def __init__(
        self,
        operation: Operation[L],
        decision: Decision | None,
        caller: Caller | None,
        run_validation: RunValidation | None,
    ) -> None:
        self._operation = operation
        self._decision = decision
        self._run_validation = run_validation
        self._caller = caller if caller is not None and caller.decides else None
        self._thread = thread_or_greenlet()
        self._is_validated = False

    def __enter__(self) -> L:
        try:
            mark = self._operation.run()
            if self._decision is not None:
                self._decision.computed_at(mark)
                self._decision._caller.open_snapshots[self] = self._validate_open
        except BaseException:
            self._operation.close()
            raise
        self._lease = self._operation.lease
        return self._lease

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        guard = self._lease.guard
        try:
            if guard.is_inherited:
                return
            if error is None or isinstance(error, Exception):
                self._end(error)
            elif self._caller is not None and guard.has_results:
                # The decision may go on with the rows that it has read: it has dropped a generator, or catches its
                # own timeout.
                self._operation.watch.is_unwinding = not isinstance(error, GeneratorExit)
                self._validate_quietly()
            else:
                self._operation.watch.is_unwinding = True
        finally:
            if self._caller is not None:
                self._caller.open_snapshots.pop(self, None)
            self._operation.close()

    def _end(self, error: Exception | None) -> None:
        try:
            self._validate()
        except StaleSnapshot:
            is_of_statement = error is not None and describe(error, from_driver=False).kind != "application"
            if self._decision is not None or not is_of_statement:
                raise
        if error is None and not self._lease.guard.is_over:
            # The rows are valid whether or not this succeeds. After a failure, the rollback detects a lost connection.
            with contextlib.suppress(Exception), self._operation.watch:
                self._lease.commit_snapshot()

    def _validate_open(self) -> object:
        if self._run_validation is not None:
            return self._run_validation(self._validate_quietly)
        # Two threads can't share a connection.
        if self._thread == thread_or_greenlet():
            self._validate_quietly()
        return None

    def _validate_quietly(self) -> None:
        with contextlib.suppress(Exception):
            self._validate()

    def _validate(self) -> None:
        """Raises an error unless the rows were valid, and records it for the caller."""
        if self._is_validated:
            return
        self._is_validated = True
        try:
            self._operation.run(first="end_snapshot")
        except BaseException as error:
            if self._caller is not None:
                was_cut_short = self._operation.watch.is_unwinding or not isinstance(error, Exception)
                self._caller.failure = _interrupted() if was_cut_short else cast(Exception, error)
            self._operation.close()
            raise
        finally:
            if self._caller is not None:
                self._caller.open_snapshots.pop(self, None)


def _interrupted() -> StaleSnapshot:
    return StaleSnapshot("the snapshot was interrupted before Waltz could check that its rows were valid")
