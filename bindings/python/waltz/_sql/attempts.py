"""Calls that open or borrow a connection on a helper thread, so that their caller can stop waiting."""

import contextlib
import time
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from .runtime import Runtime

# An older attempt may hang, and a new one has better chances.
_SECONDS_WORTH_WAITING = 4


class Attempt[T]:
    def __init__(self, take: Callable[[], T], put_back: Callable[[T], object], runtime: Runtime) -> None:
        self.result: Future[T] = Future()
        self.began_at = time.monotonic()
        self._put_back = put_back
        self.join = runtime.start(lambda: self._run(take))

    def drop(self) -> None:
        """Puts the connection back, now or when it arrives."""
        self.result.add_done_callback(self._dispose)

    def _run(self, take: Callable[[], T]) -> None:
        try:
            taken = take()
        except BaseException as error:
            self.result.set_exception(error)
        else:
            self.result.set_result(taken)

    def _dispose(self, result: Future[T]) -> None:
        if result.exception() is None:
            with contextlib.suppress(Exception):
                self._put_back(result.result())


class Unclaimed:
    """The attempts to connect to one database whose callers have given up. At most one finished attempt is kept.

    Later callers take them over. Otherwise, while connecting takes longer than their timeouts, none would ever succeed,
    and each would add a connection to the load of a slow server.
    """

    def __init__(self) -> None:
        self._attempts: list[Attempt[Any]] = []

    def add(self, attempt: Attempt[Any]) -> None:
        self._attempts.append(attempt)
        attempt.result.add_done_callback(lambda _: self._finished(attempt))

    def claim(self) -> Attempt[Any] | None:
        oldest = time.monotonic() - _SECONDS_WORTH_WAITING
        useful = [one for one in self._attempts.copy() if one.result.done() or one.began_at > oldest]
        return next(filter(self._remove, useful), None)

    def clear(self) -> None:
        for attempt in filter(self._remove, self._attempts.copy()):
            attempt.drop()

    def _finished(self, attempt: Attempt[Any]) -> None:
        is_surplus = sum(one.result.done() for one in self._attempts.copy()) > 1
        if (is_surplus or attempt.result.exception() is not None) and self._remove(attempt):
            attempt.drop()

    def _remove(self, attempt: Attempt[Any]) -> bool:
        """Returns true for only one of the threads that race for an attempt."""
        try:
            self._attempts.remove(attempt)
        except ValueError:
            return False
        return True
