"""The driver loop of the replay and lock checks, whose database transactions are always rolled back."""

import contextlib
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from .._execution.caller import Caller
from .._execution.decision import Decision
from .._execution.loan import Loan
from .._native import Object, Transaction
from .lease import Lease
from .operation import Operation, Options
from .recorded import RecordedDecision
from .relay import Relay


class _CheckLoan(Loan):
    """Lends the check's connection to a decision of any instance of the service. No decision is evicted."""

    def __init__(self, machines: Sequence[Object], operation: Object, lease: Lease, is_sqlite: bool) -> None:
        super().__init__(0)
        self._machines = machines
        self.operation = operation
        self.lease = lease
        # This name matches no key store's file, so a decision that stores a key does not try to end the check.
        self.sqlite_file = "" if is_sqlite else None
        self.is_revoked = self.is_evicted = False

    def is_for(self, machine: Object) -> bool:
        return machine in self._machines


class CheckOperation(Operation[Lease]):
    def __init__(
        self,
        native: Object,
        machines: Sequence[Object],
        decisions: Mapping[int, RecordedDecision],
        new_lease: Callable[[], Lease],
        options: Options,
    ) -> None:
        super().__init__(native, new_lease, options, None)
        self._machines = machines
        self._decisions = decisions

    def _advance(self, step: list[Any], ready: Sequence[Transaction], errors: list[Exception]) -> Any:
        match step:
            case ["wait"]:
                return self.watch.runtime.blocking(partial(self._native.ask, "wait"))
            case ["apply_all", _] if not self._options.applies_together:
                return self._native.ask("decline")
            case ["decide_again", number, partition, mark, asker]:
                self._decide(self._decisions[number], partition, mark, asker)
                return self._native.ask("next")
        return super()._advance(step, ready, errors)

    def _perform(self, step: list[Any], ready: Sequence[Transaction]) -> tuple[object, ...]:
        match step:
            case ["apply_tried", [applied]] | ["apply_all", applied]:
                self.lease.apply(applied)
                return ()
        return super()._perform(step, ready)

    def _decide(self, recorded: RecordedDecision, partition: int, mark: int, asker: Object) -> None:
        loan = _CheckLoan(self._machines, self._native, self.lease, self._options.is_sqlite)
        execute = partial(recorded.execute, Decision(partition, mark, asker, Caller(is_submitted=True, loan=loan)))
        try:
            if recorded.loop is not None and self.lease.may_be_tied_to_thread:
                loan.relay = Relay()
                loan.relay.serve_during(execute, self.watch.runtime)
            else:
                with self.lease.set_aside():
                    self.watch.runtime.blocking(execute)
        finally:
            loan.is_revoked = True
            for result in reversed(loan.open_results):
                with contextlib.suppress(Exception), self.watch:
                    result.close()
