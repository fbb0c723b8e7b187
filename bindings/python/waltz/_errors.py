"""The exceptions. Each class says what to do."""

from collections.abc import Sequence
from typing import Any


class WaltzError(Exception):
    """Something failed in the client or the cluster."""


class Conflict(WaltzError):
    """A lock was changed since the mark. Apply the transaction `id`, and compute again.

    `lock` is the `Lock.id`. Unless the conflict is `exact`, it is a precaution: the mark is very old.
    """

    def __init__(self, message: str, id: int, lock: int, exact: bool) -> None:
        super().__init__(message)
        self.id, self.lock, self.exact = id, lock % 2**64, bool(exact)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (str(self), self.id, self.lock, self.exact)


class InDoubt(WaltzError):
    """The transaction was sent, and given up before its answer came. Don't simply append it again.

    `Client.outcome_of(attempt)` tells what became of it. `attempt` is a text that can be stored.
    """

    def __init__(self, message: str, attempt: str | None = None) -> None:
        super().__init__(message)
        self.attempt = attempt


class Unavailable(WaltzError):
    """It can't be done now, and nothing was appended. Try again."""


class TimedOut(Unavailable):
    """The time was up, and nothing was appended. The message says what stood in the way."""


class Refused(WaltzError):
    """The request is wrong or over a limit. Trying again does not help."""


class Denied(Refused):
    """The token or certificate lacks the role."""


class NotFound(Refused):
    """There is no such partition or transaction, or the client does not mount the partition."""


class Trimmed(WaltzError):
    """What is needed was trimmed: the log starts after the mark `start`. Restore newer data."""

    def __init__(self, message: str, start: int = -1) -> None:
        super().__init__(message)
        self.start = start


class OtherLog(WaltzError):
    """The mark is of another log, or beyond the end of this one. Find out where it is from."""


class Closed(WaltzError):
    """The client was closed, and nothing was appended. Connect anew."""


class AppendsFailed(WaltzError):
    """Raised at the end of a `with` block: appends failed whose `Pending` was dropped without a call of `result`.

    `count` says how many, and `errors` has the exceptions of the first 100. An `InDoubt` among them may be committed.
    """

    def __init__(self, message: str, count: int = 0, errors: Sequence[Exception] = ()) -> None:
        super().__init__(message)
        self.count, self.errors = count, list(errors)


class WouldDeadlock(WaltzError):
    """The call would wait for the callback or decision that makes it. Make it in another thread or task."""


class DatabaseError(WaltzError):
    """A `Database` can't keep its marks, or refuses a statement of the application."""


class NotYetKnown(Exception):
    """Raised by `apply`: the transaction is for a newer version of the service.

    The partition stands still until an instance of that version has applied it to the same database.
    """


class DatabaseWentBack(Exception):
    """Raised by `apply` or a decision: the database lacks what the client has applied.

    The client asks where the database is, and goes on from there. The decision is executed again.
    """


class ApplicationFailed(WaltzError):
    """A decision has raised an exception, which its caller gets in the place of this one."""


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
    "closed": Closed,
    "application": ApplicationFailed,
    "failed": WaltzError,
}


def error_of(fault: list[Any]) -> Exception:
    """The exception for a fault of the native part."""
    kind, *details = fault
    return _CLASSES[kind](*details)


def failure_of(error: BaseException) -> tuple[str, str]:
    """What the native part is told of an exception of the application."""
    # What is no Unicode can't cross.
    message = f"{type(error).__name__}: {error}".encode(errors="replace").decode()
    if isinstance(error, NotYetKnown):
        return "not_yet_known", message
    return "went_back" if isinstance(error, DatabaseWentBack) else "error", message
