"""Links database operations to the decision, job or callback that they run for."""

import contextvars
import time
from collections.abc import Callable

from .._errors import Closed, DatabaseError, TimedOut
from .._gevent import task_or_thread
from .._native import Object
from .._support.functions import discard, resolved
from .closing import Closer
from .loan import Loan

_current: contextvars.ContextVar[Caller | None] = contextvars.ContextVar("waltz_caller", default=None)


class Caller:
    """One execution of a decision, handler or callback. Inside its `with` block it is the `current_caller`."""

    __slots__ = (
        "_closer",
        "_runner",
        "_token",
        "asker",
        "deadline",
        "decides",
        "failure",
        "has_ended",
        "is_final",
        "is_submitted",
        "job",
        "loan",
        "open_snapshots",
    )

    def __init__(
        self,
        closer: Closer | None = None,
        deadline: float | None = None,
        *,
        decides: bool = True,
        is_submitted: bool = False,
        loan: Loan | None = None,
        asker: Object | None = None,
        job: Object | None = None,
        is_final: bool = False,
    ) -> None:
        self._closer = closer
        self.deadline = deadline
        self.has_ended = False
        self.is_submitted = is_submitted
        """True for a decision that a client executes, unlike a job's handler or a test's constructed decision."""
        self.loan = loan
        """Set if the decision runs in a trial."""
        self.asker = asker or job
        """Set if the outcome goes to a submission or a job, which has to know whether the decision has read."""
        self.job = job
        """The native job, if this is its handler."""
        self.is_final = is_final
        """True for a job's final decision. It runs outside of a trial if it uses entities."""
        self.decides = decides
        """False for a callback, whose outcome does not depend on snapshots."""
        self.failure: Exception | None = None
        """Why a snapshot was invalid. It replaces the execution's outcome, even if the application has caught it."""
        self.open_snapshots: dict[object, Callable[[], object]] = {}
        """For each snapshot that is not validated yet, the function that does so. It may return an awaitable."""

    def interruption(self) -> Exception | None:
        """The error that ends a wait for the database, if the caller can't use its result any more."""
        if self.has_ended:
            # A task that the execution has started keeps its context.
            return None
        if self._closer is not None and self._closer.has_closed:
            return Closed("the client was closed during a wait for the database")
        if self.deadline is not None and time.monotonic() >= self.deadline:
            return TimedOut("the timeout expired during a wait for the database")
        return None

    def __enter__(self) -> None:
        if self.loan is not None:
            self.loan.require_valid()
            self._runner = task_or_thread()
        self._token = _current.set(self)

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            if self.open_snapshots:
                for validate in self._validations(error):
                    discard(validate())
        finally:
            self._end(error)

    async def __aenter__(self) -> None:
        self.__enter__()

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            for validate in self._validations(error):
                await resolved(validate())
        finally:
            self._end(error)

    def _validations(self, error: BaseException | None) -> list[Callable[[], object]]:
        return list(self.open_snapshots.values()) if _is_outcome(error) else []

    def _end(self, error: BaseException | None) -> None:
        self.has_ended = True
        # The garbage collector closes a coroutine in another context.
        if not isinstance(error, GeneratorExit):
            _current.reset(self._token)
        if not _is_outcome(error):
            return
        if self.failure is not None:
            raise self.failure
        if self.open_snapshots:
            raise DatabaseError(
                "a snapshot of this decision is still open in another thread, so Waltz can't check that its rows were "
                "valid: leave its `with` block before the decision returns"
            )


def _is_outcome(error: BaseException | None) -> bool:
    """Whether the execution has returned or raised an ordinary exception, as opposed to being interrupted."""
    return error is None or isinstance(error, Exception)


def is_in_tried_decision() -> bool:
    """Whether this very thread or task is executing a decision for which a trial waits."""
    caller = current_caller()
    return caller is not None and caller.loan is not None and caller._runner == task_or_thread()


def current_caller() -> Caller | None:
    caller = _current.get()
    return None if caller is None or caller.has_ended else caller


def handled_job() -> Object | None:
    """The native job whose handler is running, for the native library's rules about writes."""
    caller = _current.get()
    return None if caller is None or caller.has_ended else caller.job


def before_append() -> None:
    """Checks an append without a request name."""
    if _current.get() is not None and (job := handled_job()) is not None:
        job.ask("before_append")


def before_decrypt() -> None:
    """Lets a database refuse values that its callbacks decrypt, whichever client the vault belongs to."""
    caller = current_caller()
    if caller is not None and not caller.decides and caller._closer is not None:
        caller._closer._native.ask("before_decrypt")
