"""The snapshots of a tried decision, which read through the connection that it has borrowed from its trial.

`_execution/loan.py` explains how the trial takes the connection back safely.
"""

import sys
import time
from collections.abc import Callable
from types import GeneratorType
from typing import Any

from .._errors import DatabaseError
from .._execution.caller import Caller
from .._execution.loan import POLL_INTERVAL, Loan
from .._gevent import task_or_thread
from .drivers import is_server_side
from .guard import Guard
from .lease import Lease
from .relay import Relay
from .runtime import Runtime
from .watchdog import Watch

# All times are in seconds.
_WAIT_FOR_OTHER_SNAPSHOT = 1
# This is longer than the time after which a trial evicts a decision.
_LONGEST_BLOCKING_CALL = 5


class LoanGuard(Guard):
    """Guards one snapshot of a tried decision."""

    relay: Relay | None = None
    """Set if the driver refuses the decision's thread."""

    def __init__(self, loan: Loan, watch: Watch) -> None:
        super().__init__(loan.operation, watch)
        self.loan = loan

    def require_open(self) -> None:
        self.loan.require_valid()
        super().require_open()

    def check(self, sql: Any, cursor: Any) -> None:
        super().check(sql, cursor)
        if self.fetches_lazily(cursor):
            self.close_at_end(cursor)

    def close_at_end(self, result: Any) -> None:
        self.loan.open_results.append(result)

    def require_backup_possible(self) -> None:
        raise DatabaseError("SQLite can't back up a trial's open transaction: call `backup` outside of the decision")

    def fetches_lazily(self, cursor: Any) -> bool:
        return self.loan.sqlite_file is not None or is_server_side(cursor)

    def waiting(self, call: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        loan = self.loan
        token = object()
        try:
            loan.calls.add(token)
            if loan.is_revoked or loan.is_broken:
                # The trial closes the cursors.
                if getattr(call, "__name__", "") in ("close", "__exit__"):
                    return None
                loan.require_valid()
            if self.relay is not None:
                call, arguments = self.relay.call, (call, *arguments)
            result = Guard.waiting(self, call, *arguments, **named)
            if type(result) is GeneratorType:
                self.close_at_end(result)
            return result
        except BaseException as error:
            loan.is_broken |= not isinstance(error, Exception)
            raise
        finally:
            loan.calls.discard(token)

    def begin_wait(self) -> None:
        self.loan.calls.add(self)
        if self.loan.is_revoked:
            self.loan.calls.discard(self)
            self.loan.require_valid()
        super().begin_wait()

    def end_wait(self) -> None:
        super().end_wait()
        self.loan.calls.discard(self)

    def failed(self, error: BaseException) -> None:
        if not self.loan.is_revoked:
            # The trial rolls back to its savepoint, which hides the error from the driver.
            self.loan.lease.may_keep_prepared = False
            super().failed(error)


class LentSnapshot[L: Lease]:
    """A context manager for the snapshot of a tried decision. The trial validates the rows before it appends."""

    _lease: L

    def __init__(self, loan: Loan, caller: Caller, runtime: Runtime) -> None:
        self._loan = loan
        self._caller = caller
        self._runtime = runtime
        self._user = task_or_thread()

    def __enter__(self) -> L:
        loan = self._loan
        loan.users.append(self._user)
        try:
            if loan.users[0] != self._user:
                self._wait_for_other_snapshots()
            loan.require_valid()
            loan.is_used = True
            loan.operation.ask("mark_as_read")
            self._lease = loan.lease.borrow(LoanGuard(loan, self._new_watch()))  # type: ignore[assignment]
        except BaseException:
            loan.users.remove(self._user)
            raise
        self._caller.open_snapshots[self] = self._end_with_decision
        return self._lease

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if self._lease.guard.is_over:
            return
        self._end()
        if self._loan.is_evicted and (error is None or isinstance(error, Exception)):
            self._loan.require_valid()

    def _new_watch(self) -> Watch:
        """The trial ends the waits of its decision, unless a driver that is unaware of gevent blocks them both."""
        if "gevent" not in sys.modules or self._loan.sqlite_file is not None:
            return Watch(self._runtime, None, 0, None)

        def give_up(wait: int) -> None:
            watch.abandon(wait, f"a query of a tried decision has blocked all greenlets for {_LONGEST_BLOCKING_CALL} s")

        watch = Watch(self._runtime, self._caller.interruption, _LONGEST_BLOCKING_CALL, give_up)
        watch.connection = self._loan.lease.guard.watch.connection
        return watch

    def _wait_for_other_snapshots(self) -> None:
        deadline = time.monotonic() + _WAIT_FOR_OTHER_SNAPSHOT
        while self._loan.users[0] != self._user and not self._loan.is_revoked:
            if time.monotonic() >= deadline:
                raise DatabaseError(
                    "a tried decision has one connection, and another of its threads or tasks keeps a snapshot open: "
                    "use that snapshot, or end it first"
                )
            self._runtime.sleep(POLL_INTERVAL)

    def _end_with_decision(self) -> None:
        """A snapshot of another thread or task ends there. It can't use the connection once the loan is revoked."""
        self._caller.open_snapshots.pop(self, None)
        if self._user == task_or_thread():
            self._end()

    def _end(self) -> None:
        guard = self._lease.guard
        guard.is_over = True
        guard.end_wait()
        guard.watch.close()
        self._caller.open_snapshots.pop(self, None)
        self._loan.users.remove(self._user)
        self._lease.end_borrowing()
