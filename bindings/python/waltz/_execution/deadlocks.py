"""Refuses calls that would wait for the callback or decision that makes them."""

import asyncio
from collections.abc import Callable, Hashable

from .._errors import WouldDeadlock
from .._gevent import thread_or_greenlet
from .caller import is_in_tried_decision


class Deadlocks:
    """Knows which threads, greenlets or tasks are inside a callback or decision of one client.

    Only the callback's own thread or task is refused. Work that a callback hands to another thread or task is
    allowed, because the callback need not wait for it.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop | None, has_one_worker: bool, before_callback_waits: Callable[[], None]
    ) -> None:
        self._loop = loop
        self._has_one_worker = has_one_worker
        self._before_callback_waits = before_callback_waits
        self.callbacks: dict[Hashable, int | None] = {}
        """The callers inside a callback, with the partition that waits for it, if one does."""
        self._submit_depths: dict[Hashable, int] = {}

    def current(self) -> Hashable:
        """Identifies the caller: its task with asyncio, otherwise its thread or greenlet."""
        return thread_or_greenlet() if self._loop is None else asyncio.current_task(self._loop)

    def enter_submit(self, caller: Hashable) -> None:
        self._submit_depths[caller] = self._submit_depths.get(caller, 0) + 1

    def leave_submit(self, caller: Hashable) -> None:
        if depth := self._submit_depths.pop(caller) - 1:
            self._submit_depths[caller] = depth

    def is_in_callback(self) -> bool:
        return self.current() in self.callbacks

    def before_applied(self, partition: int) -> None:
        """Checks a call that waits until a new transaction of this partition is applied."""
        _refuse_in_trial()
        if not self.callbacks or (caller := self.current()) not in self.callbacks:
            return
        if self.callbacks[caller] == partition:
            reason = f"partition {partition} applies nothing until this callback returns"
        elif self._has_one_worker:
            reason = "the client's only thread (`threads=1`) applies nothing until this callback returns"
        else:
            self._before_callback_waits()
            return
        raise WouldDeadlock(f"this call would wait for ever, because {reason}: make it in another thread or task")

    def before_flush(self) -> None:
        """Checks a call that waits for all partitions and all earlier calls."""
        caller = self.current()
        if caller in self._submit_depths:
            raise WouldDeadlock("`flush` would wait for the decision that calls it: flush before `submit`")
        _refuse_in_trial()
        if caller in self.callbacks and (self.callbacks[caller] is not None or self._has_one_worker):
            raise WouldDeadlock("`flush` would wait for the callback that calls it: flush in another thread or task")


def _refuse_in_trial() -> None:
    if is_in_tried_decision():
        raise WouldDeadlock(
            "a tried decision can't wait for the log, because its trial holds the partition until the decision "
            "returns: make this call before or after `submit`"
        )
