"""The driver loop of a trial, which executes and applies decisions in one database transaction before their append."""

import contextlib
from collections.abc import Callable, Sequence
from typing import Any

from .._errors import DatabaseError
from .._execution.loan import POLL_INTERVAL, Loan
from .._native import Object, Transaction
from .._support.tracing import applying
from .drivers import SQLITE_FILES, interrupt_sqlite, shut_down, sqlite_file_of
from .lease import Lease
from .operation import Operation, Options
from .relay import Relay
from .watchdog import Interruption

type Wait = Callable[[Object], list[Any]]
"""Makes the call "wait" of a native operation, which returns the next step after a decision or an append."""


class TrialOperation[L: Lease](Operation[L]):
    _loan: Loan
    """The loan of the latest decision."""

    def __init__(
        self,
        machine: Object,
        native: Object,
        wait: Wait,
        new_lease: Callable[[], L],
        options: Options,
        interruption: Interruption | None,
    ) -> None:
        super().__init__(native, new_lease, options, interruption)
        self._machine = machine
        self._wait = wait
        self._sqlite_file: str | None = None
        self.watch.call_during_waits(self._end_interrupted_statement)

    def _advance(self, step: list[Any], ready: Sequence[Transaction], errors: list[Exception]) -> Any:
        match step[0]:
            case "decide":
                return self._decide(step[1])
            case "append":
                return self._wait(self._native)
            case "reject":
                _, message, number = step
                error = DatabaseError(message) if number is None else self.lease.translate(errors[number])
                self._loan.rejection = error
                return self._native.ask("next")
        return super()._advance(step, ready, errors)

    def _perform(self, step: list[Any], ready: Sequence[Transaction]) -> tuple[object, ...]:
        if step[0] == "apply_tried":
            (transaction,) = step[1]
            with applying(transaction, is_tried=True):
                self.lease.apply(transaction)
            return ()
        reply = super()._perform(step, ready)
        if step[0] == "begin" and self._options.is_sqlite:
            self._sqlite_file = sqlite_file_of(self.lease.execute(SQLITE_FILES)[1])
        return reply

    def _end_interrupted_statement(self) -> None:
        """Makes a statement of `apply` fail once the client has interrupted the trial. The watchdog calls this."""
        # The connection is read first, because the state machine forgets the interruption before it takes another.
        connection = self.watch.connection
        if self._native.ask("is_interrupted"):
            self._is_aborted = True
            (interrupt_sqlite if self._options.is_sqlite else shut_down)(connection)

    def _decide(self, number: int) -> list[Any]:
        loan = self._loan = Loan(number)
        try:
            if not self.lease.may_be_tied_to_thread:
                return self._lend(loan)
            loan.relay = Relay()
            return loan.relay.serve_during(lambda: self._lend(loan), self.watch.runtime)
        finally:
            # An open cursor would keep its name, its lock on the driver's connection, or SQLite's snapshot.
            while loan.open_results and self._is_usable and not self._native.inherited:
                with contextlib.suppress(Exception), self.watch:
                    loan.open_results.pop().close()

    def _lend(self, loan: Loan) -> list[Any]:
        """Returns the next step once the decision does not use the connection any more."""
        loan.publish(self._machine, self._native, self.lease, self._sqlite_file)
        step = None
        try:
            step = self._wait(self._native)
            return step
        finally:
            is_released = step is not None and step[0] == "release"
            loan.revoke(is_evicted=is_released or step is None)
            if (loan.is_evicted or loan.is_broken or loan.calls) and not self._native.inherited:
                # After its own eviction, the state machine cancels the statement on the server.
                self._interrupt(loan, cancels=not is_released)

    def _interrupt(self, loan: Loan, *, cancels: bool) -> None:
        """Makes the running statement of a decision fail, and waits until the driver has returned from it."""
        self._is_aborted = True
        if not loan.is_used:
            return
        interrupt = interrupt_sqlite if self._options.is_sqlite else shut_down
        if not self._options.is_sqlite:
            self._is_usable = False
            if cancels:
                self._start_cancel()
        interrupt(self.watch.connection)
        while loan.calls:
            self.watch.runtime.sleep(POLL_INTERVAL)
            interrupt(self.watch.connection)
