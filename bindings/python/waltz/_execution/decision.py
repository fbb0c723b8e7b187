"""Decisions: functions that compute a transaction, and that are executed again after each conflict."""

import math
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from types import GeneratorType
from typing import Any

from .._errors import TimedOut, failure_of
from .._iterators import consume
from .._native import Object
from .._support.tracing import current_labels, with_trace
from .._values import Data, Lock, Query, alternatives, checked_mark, micros
from .caller import Caller, handled_job
from .closing import Closer
from .deadlocks import Deadlocks
from .draft import Draft, Repeated, alone, group_arguments, members
from .loan import find_loan


class Decision:
    """The argument of a submitted function, valid for one execution. Not calling `append` declines."""

    __slots__ = ("_asker", "_caller", "_draft", "_has_ended", "_labels", "_lists", "_read_at", "mark", "partition")

    def __init__(self, partition: int, mark: int, asker: Object, caller: Caller | None = None) -> None:
        self.partition = partition
        self.mark = mark
        """The mark that the client had applied before this execution. Locks are checked against it."""
        self._asker, self._caller = asker, caller or Caller()
        # In a trial, a mark declares that the decision has read something besides the trial's connection.
        self._read_at = mark if self._caller.loan is None else None
        self._draft: tuple[object, ...] | list[Draft] | None = None
        self._labels: Mapping[str, str] | None = None
        self._lists: list[tuple[object, object]] = []
        self._has_ended = False

    def append(
        self,
        data: Data | Draft,
        *,
        event: str | None = None,
        header: int = 0,
        labels: Mapping[str, str] | None = None,
        write_locks: Iterable[Lock] | None = None,
        read_locks: Iterable[Lock] | None = None,
        append_locks: Iterable[Lock] | None = None,
        tags: Iterable[Lock] | None = None,
        unless: Query | None = None,
    ) -> None:
        """Sets the transaction to append when the function returns. `Client.append` describes the arguments."""
        self._require_first("append")
        if isinstance(data, Draft):
            group = alone(data, header, event, labels, write_locks, read_locks, append_locks, tags)
            self.append_group(group, unless=unless)
            return
        lists = write_locks, read_locks, append_locks, alternatives(unless), tags
        self._lists = [(given, None if given is None else _copy(given)) for given in lists]
        self._draft = (data, header, event)
        self._labels = labels

    def append_group(self, drafts: Iterable[Draft], *, unless: Query | None = None) -> None:
        """Like `append`, for several transactions that are committed together or not at all."""
        self._require_first("append_group")
        condition = alternatives(unless)
        self._draft, self._lists = members(drafts), [(condition, _copy(condition))]

    def once(self, request: str) -> None:
        """Names the request, so that it is committed at most once.

        If the name is already in the log, this execution is discarded even if it declines or raises, so call this
        first. `submit` then raises `Repeated`, and a job that returns is completed without its result.
        """
        self._require_running("once")
        self._asker.ask("once", request)

    def computed_at(self, mark: int) -> None:
        """Reports the mark of a state that the decision has read. Locks are checked against the oldest mark."""
        self._require_running("computed_at")
        self._read_at = min(self.mark if self._read_at is None else self._read_at, checked_mark(mark))

    def _require_first(self, method: str) -> None:
        self._require_running(method)
        if self._draft is not None:
            raise ValueError("a decision appends one transaction or group; pass all transactions to `append_group`")

    def _require_running(self, method: str) -> None:
        if self._has_ended:
            raise ValueError(f"this decision has ended: call `{method}` before the submitted function returns")

    def _finish(self, trace: dict[str, str]) -> None:
        if self._draft is None:
            self._asker.ask("done")
        elif isinstance(self._draft, list):
            unless = _with_additions(*self._lists[0])
            self._asker.ask("append", self._read_at, *group_arguments(self._draft, unless, trace))
        else:
            lists = [None if given is None else _with_additions(given, copy) for given, copy in self._lists]
            self._asker.ask("append", self._read_at, *self._draft, with_trace(self._labels, trace), *lists)


def _copy(items: object) -> object:
    """Evaluates locks or conditions now: a list may be cleared, and a cursor closed, before the decision returns."""
    # The checks against abstract classes are slow.
    if type(items) is list:
        return tuple(items)
    # The native library checks these types.
    if items is None or isinstance(items, tuple | str | bytes) or not isinstance(items, Iterable):
        return items
    return consume(items) if isinstance(items, Iterator) else tuple(items)


def _with_additions(given: object, copy: Any) -> object:
    """The copy, and whatever the decision has added to its collection since. Neither may be dropped."""
    if given is copy or not (type(given) is list or isinstance(given, Collection)):
        return copy
    now = tuple(given)
    return copy if now == copy else (*copy, *(item for item in now if item not in copy))


@dataclass(frozen=True)
class Decided[T]:
    """The result of `submit`."""

    value: T
    """What the last execution returned."""
    id: int | None
    """The id of the committed transaction, or `None` if the decision declined."""
    applied: bool = True
    """False if the transaction is committed, but this client has not applied it: usually `apply` has failed.

    Do not submit it again. The client keeps trying to apply it, and `wait_applied` waits for that. A decision that
    declined has nothing to apply, so this is true.
    """


class Submission:
    """One call of `submit`. The client runs the function whenever `native` asks for an execution."""

    def __init__(
        self,
        client: Object,
        deadlocks: Deadlocks,
        closer: Closer,
        partition: int,
        timeout: float | None,
        retries: int | None,
        is_final: bool,
    ) -> None:
        deadlocks.before_applied(partition)
        self._deadlocks = deadlocks
        self._partition = partition
        self._timeout = timeout
        self._deadline = None if timeout is None else time.monotonic() + timeout
        self._closer = closer
        self._is_final = is_final
        self._trace = current_labels()
        self._decision: Decision | None = None
        self.error: Exception | None = None
        """What the latest execution raised."""
        self.native: Object = client.ask("submit", partition, micros(timeout), retries, None, None, handled_job())
        self._caller = deadlocks.current()
        deadlocks.enter_submit(self._caller)

    def begin_execution(self, step: list[Any]) -> Decision:
        if (left := self.seconds_left()) is not None and left <= 0:
            raise TimedOut(f"the timeout of {self._timeout} s expired before the decision's turn; nothing was appended")
        loan = find_loan(step[3] if len(step) > 3 else None)
        caller = Caller(
            self._closer, self._deadline, is_submitted=True, loan=loan, asker=step[1], is_final=self._is_final
        )
        self._decision = Decision(self._partition, step[2], step[1], caller)
        self.error = None
        return self._decision

    def close(self) -> None:
        """Withdraws the submission unless it has ended."""
        self._deadlocks.leave_submit(self._caller)
        if self._decision is not None:
            self._decision._has_ended = True
        if not self.native.inherited:
            self.native.ask("cancel")

    def seconds_left(self) -> float | None:
        return None if self._deadline is None else self._deadline - time.monotonic()

    def expire(self) -> None:
        """Ends the time now. An event loop's timer may fire slightly before the deadline."""
        self._deadline = -math.inf

    def finish(self, decision: Decision) -> None:
        """Hands over what an execution has decided, or its `error`. Raises `TimedOut` if it came too late."""
        decision._has_ended = True
        if (left := self.seconds_left()) is not None and left <= 0:
            message = f"the decision was still running after its timeout of {self._timeout} s; nothing was appended"
            raise TimedOut(message) from self.error
        if self.error is None:
            try:
                decision._finish(self._trace)
                return
            except Exception as error:
                self.error = error
        decision._asker.ask("fail", *failure_of(self.error), 0)

    def take_error(self, client: Object) -> Exception:
        """The exception of the function or of its tried `apply`, or `Repeated`.

        It is removed, as its traceback refers back to this object.
        """
        error = self.error
        self.error = None
        if (earlier := self.native.ask("repeated")) is not None:
            return Repeated(earlier, (client, self._partition))
        if error is None and self._decision is not None and (loan := self._decision._caller.loan) is not None:
            error = loan.rejection
            loan.rejection = None
        assert error is not None
        return error


def decided[T](value: T, end: list[Any]) -> Decided[T]:
    return Decided(value, end[1], end[1] is None or bool(end[2]))


def is_lazy_value(value: object, decision: Decision) -> bool:
    """Whether this is a generator that the function has computed as its value, rather than its own body."""
    return isinstance(value, GeneratorType) and (value.gi_code.co_name == "<genexpr>" or decision._draft is not None)
