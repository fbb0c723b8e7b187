"""The client's exceptions, and their conversion from and to the errors of the native library."""

from collections.abc import Sequence
from typing import Any


class WaltzError(Exception):
    """The base class of client and cluster errors. Each subclass documents how to react."""


class Conflict(WaltzError):
    """The append was rejected because a lock changed after the mark at which the transaction was computed.

    Apply the log up to transaction `id`, then compute the transaction again. `lock` is the `Lock.id`. If `exact` is
    false, the conflict may be a false positive, because the mark is too old for an exact check.
    """

    def __init__(self, message: str, id: int, lock: int, exact: bool) -> None:
        super().__init__(message)
        self.id, self.lock, self.exact = id, lock % 2**64, bool(exact)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (str(self), self.id, self.lock, self.exact)


class InDoubt(WaltzError):
    """The transaction was sent, but the client stopped waiting before the reply arrived, so it may have committed.

    Appending it again could create a duplicate: check with `Client.outcome_of(attempt)` first. `attempt` is a string
    that can be stored.
    """

    def __init__(self, message: str, attempt: str | None = None) -> None:
        super().__init__(message)
        self.attempt = attempt


class Unavailable(WaltzError):
    """The call failed for a temporary reason, and nothing was appended. It is safe to retry."""


class TimedOut(Unavailable):
    """The call timed out, and nothing was appended. The message gives the cause of the delay."""


class Refused(WaltzError):
    """The request is invalid or exceeds a limit. Retrying does not help."""


class Denied(Refused):
    """Access was denied: the client's token or certificate does not grant the required role."""


class NotFound(Refused):
    """There is no such partition or transaction, or the client does not mount the partition."""


class Trimmed(WaltzError):
    """The required transactions were trimmed. Restore application state that reaches the mark `start`."""

    def __init__(self, message: str, start: int = -1) -> None:
        super().__init__(message)
        self.start = start


class OtherLog(WaltzError):
    """The mark belongs to another log, or lies beyond the end of this log. Check which log the state was built from."""


class Unreadable(WaltzError):
    """An entity's history has a change that this program can't decode or apply, in transaction `id` of `partition`.

    Upgrade the program if a newer version wrote the change. Otherwise skip or replace it with `Entities.repair`.
    """

    def __init__(self, message: str, partition: int = -1, id: int = -1) -> None:
        super().__init__(message)
        self.partition = partition
        self.id = id


class Closed(WaltzError):
    """The client was closed, and nothing was appended. Create a new client to continue."""


class AppendsFailed(WaltzError):
    """Raised on leaving a `with` block if appends failed whose `Pending` was dropped without a call of `result`.

    `count` is the number of failures, and `errors` contains the first 100 exceptions. An append that failed with
    `InDoubt` may have committed.
    """

    def __init__(self, message: str, count: int = 0, errors: Sequence[Exception] = ()) -> None:
        super().__init__(message)
        self.count, self.errors = count, list(errors)


class FinalFailure(Exception):
    """Raise this in a job's handler or final decision if no retry can help.

    The job's attempts are then used up. Unless the worker has `on_exhausted`, it is parked at once, and later jobs of
    its key wait for it.
    """


class WouldDeadlock(WaltzError):
    """A callback or decision function made a call that would wait for that function. Use another thread or task."""


class DatabaseError(WaltzError):
    """A `Database` can't read or update its marks table, or refuses a statement of the application."""


class StaleSnapshot(DatabaseError):
    """The rows of a snapshot may have been wrong: a migration changed one of its tables, or its connection was lost.

    It is raised at the end of the `with` block. A decision or job is executed again, even if it catches this.
    Other code should discard what it has read, and take a new snapshot.
    """


class NotYetKnown(Exception):
    """Raised by `apply` when only a newer version of the service can apply a transaction.

    The partition stalls until an instance of that version has applied the transaction to the same database.
    """


class DatabaseWentBack(Exception):
    """Raised by `apply` or a decision when the database lacks transactions that the client has already applied.

    This can happen after a restore. The client reads the database's mark again and resumes from there. The decision is
    executed again.
    """


class ApplicationFailed(WaltzError):
    """Signals internally that a decision raised an exception. The caller of `submit` gets the original exception."""


_CLASSES: dict[str, type[Exception]] = {
    "invalid": ValueError,
    "conflict": Conflict,
    "in_doubt": InDoubt,
    "unavailable": Unavailable,
    "timed_out": TimedOut,
    "refused": Refused,
    "denied": Denied,
    "not_found": NotFound,
    "trimmed": Trimmed,
    "other_log": OtherLog,
    "unreadable": Unreadable,
    "closed": Closed,
    "application": ApplicationFailed,
    "failed": WaltzError,
}


def error_of(fault: list[Any]) -> Exception:
    """The exception for a fault of the native part."""
    kind, *details = fault
    return _CLASSES[kind](*details)


def is_unreadable(error: BaseException) -> bool:
    """Whether an exception is `Unreadable`, or was raised `from` one."""
    cause: BaseException | None = error
    # The bound ends a cycle of causes.
    for _ in range(20):
        if cause is None or isinstance(cause, Unreadable):
            break
        cause = cause.__cause__
    return isinstance(cause, Unreadable)


def message_of(error: BaseException) -> str:
    """Describes an exception of the application, even one whose `__str__` raises."""
    try:
        message = f"{type(error).__name__}: {error}"
    except BaseException as failure:
        message = f"{type(error).__name__}: <str() raised {type(failure).__name__}>"
    # Lone surrogates have no UTF-8 encoding.
    return message.encode(errors="replace").decode()


def failure_of(error: BaseException) -> tuple[str, str]:
    """What the native part is told of an exception of the application."""
    message = message_of(error)
    if isinstance(error, NotYetKnown):
        return "not_yet_known", message
    if isinstance(error, FinalFailure):
        return "final", message
    if isinstance(error, StaleSnapshot):
        return "stale", message
    if is_unreadable(error):
        return "unreadable", message
    return "went_back" if isinstance(error, DatabaseWentBack) else "error", message
