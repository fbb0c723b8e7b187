"""What the DB-API layer, SQLAlchemy and Django provide to perform the state machine's steps."""

import contextlib
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Literal, Self

from .._native import Transaction
from .guard import Guard

if TYPE_CHECKING:
    from .borrowing import LoanGuard

Mode = Literal["autocommit", "write", "read"]
type Applied = Transaction | list[Transaction]
"""The first argument of the application's `apply` or `apply_together`."""


class Lease(ABC):
    """The use of one connection, from the state machine's step "begin" to its step "release"."""

    guard: Guard
    """Checks the application's statements. It is set before `begin`."""
    may_be_tied_to_thread = False
    """Whether the driver may refuse all threads but the one that has called `begin`."""
    may_keep_prepared = True
    """Whether psycopg's prepared statements may outlast a rollback.

    They must not after an `apply`, which may have created what they use, or after a decision's error, which may show
    that they are outdated.
    """

    @abstractmethod
    def bypass_pool(self) -> None:
        """Makes `begin` open a new connection, which `release` closes."""

    @abstractmethod
    def begin(self, mode: Mode) -> None:
        """Takes a connection, passes it to `guard.watch`, and prepares it for the mode's kind of transaction."""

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
    def borrow(self, guard: LoanGuard) -> Self:
        """Returns a lease of the same connection for a tried decision, on whose thread this is called.

        The two leases share no state of the framework, so the decision can't affect later ones even after its eviction.
        """

    def end_borrowing(self) -> None:  # noqa: B027
        """Ends a lease that `borrow` has returned, without using the connection."""

    def set_aside(self) -> contextlib.AbstractContextManager[None]:
        """Hides the connection from the framework, so that a decision can `borrow` it on the lease's own thread."""
        return contextlib.nullcontext()

    def translate(self, error: Exception) -> Exception:
        """Returns the framework's exception for an error of `execute`, such as a violated deferred constraint."""
        return error

    @abstractmethod
    def commit(self) -> None:
        """Commits the transaction."""

    def run_hooks(self, is_broken: bool) -> None:  # noqa: B027
        """Runs the application's hooks after `commit`. `is_broken` says that the connection has failed since."""

    def commit_snapshot(self) -> None:  # noqa: B027
        """Ends a valid snapshot, for drivers where a commit is cheaper than the rollback that follows otherwise."""

    @abstractmethod
    def roll_back(self) -> None:
        """Rolls back whatever is open. It is called only after a successful `begin`."""

    @abstractmethod
    def release(self, *, reusable: bool, clear_pool: bool) -> None:
        """Returns or closes the connection, also after `begin` failed. `clear_pool` closes all others too."""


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
