"""The loan of a trial's connection to one decision, which runs on its caller's thread or task.

A trial can evict the decision at any moment. The decision adds each driver call to `Loan.calls` before it checks
`Loan.is_revoked`, and the trial sets that flag before it looks at the calls. So either the call is refused, or the
trial sees it and interrupts it. Drivers may crash if one thread closes a connection that another one is using.

This module has only the state that both sides share. `_sql/trial.py` lends the connection, and `_sql/borrowing.py`
uses it.
"""

import time
from collections.abc import Hashable
from typing import TYPE_CHECKING, Any

from .._errors import DatabaseError, StaleSnapshot
from .._native import Object

if TYPE_CHECKING:
    from .._sql.lease import Lease
    from .._sql.relay import Relay

# All times are in seconds.
POLL_INTERVAL = 0.001
_WAIT_FOR_ROLLBACK = 1

_published: dict[int, Loan] = {}


class Loan:
    """The right of one execution of a decision to read through a trial. It is valid from `publish` to `revoke`."""

    machine: Object
    """The native marks object, which identifies the database."""
    operation: Object
    lease: Lease
    sqlite_file: str | None = None
    relay: Relay | None = None

    def __init__(self, number: int) -> None:
        self._number = number
        self.is_revoked = self.is_evicted = True
        self.is_used = False
        self.is_broken = False
        """Whether a cancellation or Ctrl-C has left the connection in an unknown state."""
        self.calls: set[object] = set()
        self.open_results: list[Any] = []
        """The cursors and generators that use the connection until they are closed."""
        self.users: list[Hashable] = []
        """The thread or task of each open or waiting snapshot. The first one has the connection."""
        self.rejection: Exception | None = None
        """Why the records of the decision could not be applied."""

    def publish(self, machine: Object, operation: Object, lease: Lease, sqlite_file: str | None) -> None:
        self.machine = machine
        self.operation = operation
        self.lease = lease
        self.sqlite_file = sqlite_file
        self.is_revoked = self.is_evicted = False
        _published[self._number] = self

    def revoke(self, *, is_evicted: bool) -> None:
        self.is_evicted = is_evicted
        self.is_revoked = True
        del _published[self._number]

    def is_for(self, machine: Object) -> bool:
        return machine is self.machine

    def require_valid(self) -> None:
        if self.is_evicted or self.is_broken:
            raise StaleSnapshot(
                "this decision has lost the connection of its trial: it took too long, was interrupted, or has stored "
                "a key in the same SQLite file"
            )
        if self.is_revoked:
            raise DatabaseError("the decision of this snapshot is over: read all rows before the decision returns")

    def leave(self) -> None:
        """Ends the trial, so that another connection can write to its SQLite file. The decision will run again."""
        if self.is_revoked:
            return
        self.operation.ask("leave")
        # SQLite's own wait for the lock would block all greenlets, including the trial's.
        deadline = time.monotonic() + _WAIT_FOR_ROLLBACK
        while not self.lease.guard.is_over and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL)


def find_loan(number: int | None) -> Loan | None:
    """Returns the loan of an execution, or `None` outside a trial. The loan of an evicted decision is not valid."""
    return None if number is None else _published.get(number) or Loan(number)
