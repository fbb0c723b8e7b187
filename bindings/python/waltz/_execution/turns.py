"""Lets the database callbacks of a quiet process take turns, so that they share one connection."""

import threading
import time
from collections.abc import Callable

# Each slow or stalled callback delays the others by at most this time.
_SECONDS_PER_TURN = 0.25


class Turns:
    """A fair, soft limit on concurrency: one callback runs at a time, or one for each of the `pending` calls.

    A callback calls `begin` with a ticket of its own, and `end` in any case.
    """

    def __init__(self, pending: Callable[[], int]) -> None:
        self._pending = pending
        self._lock = threading.Lock()
        self._changed = threading.Condition(self._lock)
        self._queue: dict[object, float] = {}
        """The running and waiting callbacks in order of arrival, each with the time until which it delays others."""

    def begin(self, ticket: object) -> None:
        with self._lock:
            self._queue[ticket] = time.monotonic() + _SECONDS_PER_TURN
            while len(self._queue) > 1 and (seconds := self._time_to_wait(ticket)) > 0:
                self._changed.wait(seconds)
            self._queue[ticket] = time.monotonic() + _SECONDS_PER_TURN

    def end(self, ticket: object) -> None:
        with self._lock:
            self._queue.pop(ticket, None)
            if self._queue:
                self._changed.notify_all()

    def admit_all(self) -> None:
        """Ends the current turns, because a callback is about to wait for another partition."""
        with self._changed:
            self._queue = dict.fromkeys(self._queue, 0)
            self._changed.notify_all()

    def _time_to_wait(self, ticket: object) -> float:
        now = time.monotonic()
        position = list(self._queue).index(ticket)
        ahead = [end for end in list(self._queue.values())[:position] if end > now]
        return min(ahead) - now if ahead and len(ahead) >= self._pending() else 0
