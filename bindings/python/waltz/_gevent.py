"""Lets other greenlets run while one waits for the native library, which calls `scheduler` before it blocks."""

import asyncio
import sys
import threading
from collections.abc import Hashable
from typing import Any

from ._errors import Closed
from ._native import Wakeups, forks


class Scheduler:
    """The waiting greenlets of one hub. They share one socket, through which the client's thread wakes the hub."""

    def __init__(self, hub: Any) -> None:
        import gevent.event

        self.forks = forks()
        self.wakeups = Wakeups()
        self._new_event = gevent.event.Event
        self._events: dict[int, gevent.event.Event] = {}
        self._watcher = hub.loop.io(self.wakeups.fileno(), 1)

    def suspend(self, number: int, seconds: float | None) -> None:
        """Switches to the hub until the wait `number` is woken or the time is up."""
        # An active watcher keeps the hub running, so it is active only while a greenlet waits.
        if not self._events:
            self._watcher.start(self._wake)
        event = self._events[number] = self._new_event()
        try:
            event.wait(seconds)
        finally:
            del self._events[number]
            if not self._events:
                self._watcher.stop()

    def _wake(self) -> None:
        try:
            numbers = self.wakeups.take()
        except Closed:
            # Greenlets survive a fork, but the socket is the parent's. Each of these waits now raises `Closed`.
            self._watcher.stop()
            numbers = list(self._events)
        for number in numbers:
            if event := self._events.get(number):
                event.set()


def scheduler() -> Scheduler | None:
    """The scheduler of this thread, or `None` if blocking the thread holds up no other greenlet."""
    if (hub := _hub()) is None:
        return None
    current: Scheduler | None = getattr(hub, "waltz_scheduler", None)
    if current is None or current.forks != forks():
        current = hub.waltz_scheduler = Scheduler(hub)
    return current


def let_others_run() -> None:
    """Yields to other greenlets, if there are any. A loop whose calls never have to wait would starve them."""
    if _hub() is not None:
        sys.modules["gevent"].sleep(0)


def psycopg2_blocks_greenlets() -> bool:
    """Whether this is a greenlet, and psycopg2 is in use without a wait callback such as that of psycogreen."""
    extensions = sys.modules.get("psycopg2.extensions")
    return extensions is not None and extensions.get_wait_callback() is None and _hub() is not None


def thread_or_greenlet() -> Hashable:
    """Identifies the caller. Without monkey-patching, all greenlets of a thread have the same thread id."""
    caller: Hashable = threading.get_ident() if _hub() is None else sys.modules["greenlet"].getcurrent()
    return caller


def task_or_thread() -> Hashable:
    """Like `thread_or_greenlet`, but also tells the tasks of an event loop apart."""
    loop = asyncio._get_running_loop()
    return (loop and asyncio.current_task(loop)) or thread_or_greenlet()


def _hub() -> Any:
    """This thread's hub, if it has one and the current greenlet can switch to it."""
    # `gevent.get_hub` would create a hub on every thread. The module may also be only partly imported.
    existing_hub = getattr(sys.modules.get("gevent._hub_local"), "get_hub_if_exists", None)
    hub = existing_hub() if existing_hub else None
    return None if hub is None or hub is sys.modules["greenlet"].getcurrent() else hub
