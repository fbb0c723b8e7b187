"""Jobs as handlers see them, and the transactions that create them: timers and messages."""

import asyncio
import contextlib
import json
import operator
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from numbers import Real
from typing import Any, Literal, overload
from uuid import UUID

from .._errors import FinalFailure, StaleSnapshot, failure_of, is_unreadable
from .._native import Transaction, library
from .._support.evolution import declaration_of
from .._support.functions import require_function
from .._values import Data, Lock, key_of, micros, since_1970
from .callbacks import logger
from .caller import Caller
from .decision import Decision
from .draft import Draft

JobFailures = Literal["raise", "return", "retry"]


_LONGEST_DELAY = timedelta(days=1000 * 365)


@dataclass(frozen=True)
class Exhaustion:
    """Tells a worker's `on_exhausted` that a job's attempts are used up."""

    attempts: int
    """The number of failed attempts, including those of `on_exhausted` itself."""
    reason: str
    """The reason of the last failure, as the log stores it. It never has the text of the exception."""
    call_may_have_happened: Literal[True] = True
    """The handler's call to another system may have taken effect, or may still do so, although its attempt has failed.

    Look the call up or undo it by `job.id`.
    """


class Job(Decision):
    """One attempt at a job. It is done when the handler returns, and has failed if the handler raises an exception.

    What the handler appends is committed together with the job's completion, exactly once. A job is a `Decision`: its
    locks are checked against `mark`, and a conflict runs the handler again. `Entities.within` adds decisions on
    entities to it. A handler that calls another system can leave its result to `finish_with`.
    """

    __slots__ = (
        "_adapt",
        "_changes",
        "_exhaustion",
        "_has_changes",
        "attempt",
        "final_decision",
        "id",
        "key",
        "transaction",
    )

    def __init__(self, task: list[Any], caller: Caller | None = None) -> None:
        (transaction,), mark, id, key, attempt, native, exhaustion, has_changes = task
        super().__init__(transaction.partition, mark, native, caller)
        self.transaction: Transaction = transaction
        """The event, timer or delivered message that caused the job."""
        self.id: str = id
        """The idempotency key for calls to other systems. It is the same in every attempt."""
        # `Any` in place of `None`, so that the many workers whose jobs always have a key need no check.
        self.key: str | Any = key
        """The key that orders the job, or `None` for an event of a worker without a key.

        For a subscribed change, it is the key of the changed entity.
        """
        self.attempt: int = attempt
        """One more than the number of recorded failures."""
        self.final_decision: Callable[..., object] | None = None
        """The function that was passed to `finish_with`, for a test to call."""
        self._adapt: Callable[[Callable[..., Any]], Callable[[Decision], Any]] | None = None
        """A framework sets this to run the final decision in a snapshot."""
        self._exhaustion = None if exhaustion is None else Exhaustion(*exhaustion)
        self._has_changes = bool(has_changes)
        """Whether the transaction has changes that the worker may subscribe to."""
        self._changes: tuple[object, ...] = ()
        """The change that this job is for, if there is one. A change can be `None`."""

    @property
    def data(self) -> bytes:
        """The data of the job's transaction."""
        return self.transaction.data

    def json(self) -> Any:
        """Parses the data as JSON.

        A transaction of an entity can have several changes, so it is a list of `{"key": key, "change": change}`. Any
        other batch is a list of its records.
        """
        return json.loads(library.ask("json_of", self.data, self.transaction.labels.items()))

    @overload
    def change(self) -> Any: ...
    @overload
    def change[C](self, expected: type[C]) -> C: ...
    def change(self, expected: type[Any] = object) -> Any:
        """Returns the change that this job is for, in a worker with the option `entities`. `key` is its entity's key.

        Raises `TypeError` if the change is not of the class `expected`, or if the job is a timer, a message or another
        event.
        """
        if not self._changes:
            raise TypeError(
                f"job {self.id} is no change of the worker's `entities`: its event is {self.transaction.event!r}"
            )
        if not isinstance(change := self._changes[0], expected):
            raise TypeError(f"the change of job {self.id} is a {type(change).__name__}, and no {expected.__name__}")
        return change

    def finish_with(self, decide: Callable[..., object]) -> None:
        """Sets the job's final decision: a function as for `submit`, which runs after the handler has returned.

        What it appends is the job's result. After a conflict only `decide` runs again, so it can record a call to
        another system whatever has happened meanwhile. If it appends nothing, the job completes without a result. If it
        raises an exception, the attempt fails. The handler itself must not append.
        """
        self._require_running("finish_with")
        require_function(decide, "decide")
        if self.final_decision is not None:
            raise ValueError("a job has one final decision, and `finish_with` was already called")
        self.final_decision = decide

    def _choose_change(self, decode: Callable[[bytes], object], types: tuple[type, ...]) -> bool:
        """Returns whether a subscribed change is left for this attempt."""
        subscribed = []
        data = self._asker.ask("next_change")
        while data is not None:
            other_name = None
            if isinstance(change := decode(data), types):
                subscribed.append(change)
            else:
                other_name = declaration_of(type(change)).name
            data = self._asker.ask("classify_change", other_name)
        if (chosen := self._asker.ask("choose_change")) is None:
            return False
        self.id, self.key = chosen
        self._changes = (subscribed[0],)
        return True

    def _complete(self, trace: dict[str, str]) -> Callable[[Decision], Any] | None:
        """Hands over the result, or returns the final decision, which the caller has to submit."""
        self._has_ended = True
        # The function usually refers to the job.
        decide = self.final_decision
        self.final_decision = None
        if decide is None:
            self._finish(trace)
            return None
        if self._draft is not None:
            raise ValueError("the handler has called both `append` and `finish_with`: append in the final decision")
        return decide if self._adapt is None else self._adapt(decide)

    def _decision_timeout(self) -> float:
        return float(self._asker.ask("decision_timeout")) / 1e6

    def _fail(self, error: BaseException) -> None:
        self._has_ended = True
        had_job = self._asker.ask("fail", *failure_of(error))
        if isinstance(error, StaleSnapshot):
            # The job runs again, as after a conflict.
            return
        if is_unreadable(error) and not isinstance(error, FinalFailure):
            # The job waits, and the native library logs that once.
            return
        # If a coroutine was cancelled after its attempt had ended, the reason has been logged already.
        if had_job or not isinstance(error, asyncio.CancelledError):
            # A logger that raises must not end the handler's thread or event loop.
            with contextlib.suppress(BaseException):
                if isinstance(error, FinalFailure):
                    # The handler has chosen this outcome, so a traceback would tell nothing.
                    logger.warning("attempt %d of job %s has failed finally: %r", self.attempt, self.id, str(error))
                else:
                    logger.warning("attempt %d of job %s has failed", self.attempt, self.id, exc_info=error)


@dataclass(frozen=True)
class FailedJob:
    """A job that has failed and is not finished, as `Client.wait_for_jobs` returns it."""

    worker: str
    partition: int
    transaction_id: int
    key: str | None
    attempts: int
    parked: bool
    """Whether it waits for an operator, and not for a retry."""
    error: str


def failed_jobs(rows: list[list[Any]]) -> list[FailedJob]:
    return [
        FailedJob(worker, partition, id, key, attempts, bool(parked), error)
        for worker, partition, id, key, attempts, parked, error in rows
    ]


@dataclass(frozen=True)
class Timer:
    """Names a job for a later time. Its methods return transactions for `append_group`.

    A worker has at most one timer per key and partition, and scheduling it again replaces it. The key is stored as
    text, so keep personal data out of it. `Job.key` is that text: "17" for the number 17.
    """

    worker: str
    key: str | int | UUID

    def after(self, delay: float | timedelta, data: Data = b"") -> Draft:
        """Schedules the job for `delay` seconds after the commit, at most 1,000 years. A negative delay means now."""
        if not isinstance(delay, Real | timedelta):
            raise TypeError(f"a timer's delay has to be a number of seconds or a `timedelta`, not {delay!r}")
        seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
        # This comparison is also false for NaN.
        if not seconds <= _LONGEST_DELAY.total_seconds():
            raise ValueError(f"a timer's delay can be at most 1,000 years, not {delay}")
        return _draft(data, "timer_after", self.worker, self.key, micros(max(0, seconds)))

    def at(self, time: datetime, data: Data = b"") -> Draft:
        """Schedules the job for a time on the cluster's clock, at most 1,000 years away. A past time means now."""
        if not isinstance(time, datetime):
            raise TypeError(f"a timer's time has to be a `datetime`, not {time!r}")
        if since_1970(time) > since_1970(datetime.now(UTC) + _LONGEST_DELAY):
            raise ValueError(f"a timer's time can be at most 1,000 years away, not {time}")
        return _draft(data, "timer_at", self.worker, self.key, max(0, since_1970(time)))

    def cancel(self) -> Draft:
        """Cancels the timer, even if its handler is running.

        The append conflicts if the timer was scheduled or completed after its mark.
        """
        return _draft(b"", "timer_cancellation", self.worker, self.key)


def message(worker: str, to: int, key: str | int | UUID, data: Data) -> Draft:
    """Returns a transaction that becomes a job of `worker` in the partition `to`, exactly once.

    Messages from one partition with the same destination and key run in order.
    """
    if not 0 <= to < 2**32:
        raise ValueError(f"a partition can't be {to}")
    return _draft(data, "message", worker, key, operator.index(to))


def _key_text(key: object) -> Data:
    if isinstance(key, int) and not isinstance(key, bool):
        return str(int(key))
    if not isinstance(key, bytes | bytearray | memoryview | str | UUID):
        raise ValueError(f"the key of a timer or message has to be a string, an integer or a `UUID`, not {key!r}")
    return key_of(key)


def _draft(data: Data, call: str, worker: str, key: str | int | UUID, *arguments: object) -> Draft:
    """Combines the data with the event, labels and locks that a call of the native library returns."""
    if not isinstance(worker, str):
        raise TypeError(f"a worker is given by its name, not as {type(worker).__name__}")
    event, labels, write_locks, append_locks = library.ask(call, worker, _key_text(key), *arguments)
    return Draft(
        data,
        event=event,
        labels=dict(labels),
        write_locks=[Lock(*lock) for lock in write_locks],
        append_locks=[Lock(*lock) for lock in append_locks],
    )
