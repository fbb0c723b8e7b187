"""Ends waits for a database when the connection is silent or the caller has given up.

A wait is one call that blocks on a connection. It only sets a number in its operation's `Watch`. One thread for each
process looks at these numbers, and ends a wait by shutting its socket down. Opening a connection has no known socket
yet, so it runs on a helper thread that the caller can leave behind.
"""

import contextlib
import contextvars
import logging
import math
import os
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

from .._errors import Closed, TimedOut
from .._execution.caller import current_caller
from .._support.ctrl_c import CtrlC
from .._support.process import PerProcess
from .attempts import Attempt, Unclaimed
from .drivers import NoConnection, shut_down
from .runtime import Runtime, unpatched

type Interruption = Callable[[], Exception | None]

logger = logging.getLogger("waltz")

# All times are in seconds.
TICK = 0.1
# A decision that queues until a known time wakes only to notice a closed client. An overloaded pool has hundreds.
_TICK_IN_QUEUE = 1
# After an interruption, a wait has this long to end by itself, which keeps its connection.
_GRACE = 0.2
# Closing a client lets its running callbacks finish, unless one of their waits takes this long.
_GRACE_AFTER_CLOSE = 2

_current: contextvars.ContextVar[Watch | None] = contextvars.ContextVar("waltz_watch", default=None)


class Watch:
    """Tracks the waits of one database operation until `close`. Each `with` block is one wait, and they don't nest.

    Once a wait has lasted `slow_after` seconds, the watchdog's thread calls `on_slow` with its number.
    """

    deadline = math.inf
    """When the caller of a decision leaves. No statement starts after that."""
    pool_wait: Callable[[float], float] | None = None
    """Computes from the time that a decision has left how long it may wait for a pooled connection."""
    _leaves_queue_at = math.inf
    _on_tick: Callable[[], None] | None = None

    def __init__(
        self,
        runtime: Runtime,
        interruption: Interruption | None,
        slow_after: float,
        on_slow: Callable[[int], None] | None,
    ) -> None:
        self.runtime = runtime
        self._interruption = interruption
        self._slow_after = slow_after
        self._on_slow = on_slow
        self.connection: Any = None
        """The driver's own connection, once it is known."""
        self.unclaimed: Unclaimed | None = None
        """Where `connecting` leaves an unfinished attempt for the next operation."""
        self.wait = 0
        """The number of the current wait, or 0 between waits."""
        self.error: Exception | None = None
        """Why the watchdog has ended a wait: `NoConnection` if the connection was silent, or the interruption."""
        self.is_interrupted = False
        self.is_unwinding = False
        """Set while Ctrl-C or a cancellation propagates, which cleaning up must not delay."""
        self._waits = self._seen = self._reported = self._hit_by_ctrl_c = 0
        self._seen_at = self._wanted_at = 0.0
        self._warning: str | None = None
        self._watchdog = None if on_slow is None else _watchdog.get()
        self._hears_ctrl_c = self._watchdog is not None and self._watchdog.ctrl_c.listen()
        if self._watchdog is not None:
            self._watchdog.add(self)

    def call_during_waits(self, on_tick: Callable[[], None]) -> None:
        """Has the watchdog's thread call a function in each tick of a wait, even if the watch is not active."""
        self._on_tick = on_tick
        if self._watchdog is None:
            self._watchdog = _watchdog.get()
            self._watchdog.add(self)

    def begin_wait(self) -> None:
        self.wait = self._waits = self._waits + 1

    def end_wait(self) -> None:
        self.wait = 0
        if self._warning is not None:
            warning = self._warning
            self._warning = None
            logger.warning("%s", warning)

    def __enter__(self) -> None:
        """Unlike `begin_wait`, this also makes the watch known to `connecting` and to pools."""
        self._token = _current.set(self)
        self.wait = self._waits = self._waits + 1

    def __exit__(self, kind: object, *_: object) -> None:
        # The garbage collector closes a coroutine in another context.
        if kind is not GeneratorExit:
            _current.reset(self._token)
        self.end_wait()

    @property
    def is_active(self) -> bool:
        """False without `on_slow`, for a database that has no socket."""
        return self._on_slow is not None

    def abandon(self, wait: int, reason: str) -> None:
        """Gives up the connection as silent, if it is still in that wait. Any thread may call this."""
        if self.wait == wait and self.error is None:
            self.error = NoConnection(reason)
            self._warning = reason
            shut_down(self.connection)

    def forget_connection(self) -> None:
        self.connection = None
        if not self.is_interrupted:
            self.error = None

    def raise_if_interrupted(self) -> None:
        if not self.is_interrupted and (error := self._reason_to_stop()) is not None:
            self.error = error
            self.is_interrupted = True
        if self.is_interrupted:
            self._raise_if_ended()

    def require_time_left(self) -> None:
        if time.monotonic() >= self.deadline:
            raise TimedOut("the decision's timeout has expired, so it starts no further query")

    def next_pause(self) -> float:
        """How long a wait for a connection may block before it calls this again. Raises `TimedOut` if it must end."""
        if (left := self._leaves_queue_at - time.monotonic()) <= 0:
            raise TimedOut(
                "no database connection became free in time for the decision to meet its timeout; nothing was "
                "appended: the database or its pool is overloaded"
            )
        return TICK if left == math.inf else min(_TICK_IN_QUEUE, left)

    def sleep(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            self.runtime.sleep(min(left, TICK))
            self.raise_if_interrupted()

    @contextlib.contextmanager
    def queueing(self) -> Iterator[None]:
        """Suspends the current wait during a wait for a pool, which says nothing about any connection."""
        self.end_wait()
        if self.pool_wait is not None:
            now = time.monotonic()
            self._leaves_queue_at = now + self.pool_wait(max(0, self.deadline - now))
        try:
            yield
        finally:
            self._leaves_queue_at = math.inf
            self.begin_wait()

    def detached[T](
        self, take: Callable[[], T], put_back: Callable[[T], object], unclaimed: Unclaimed | None = None
    ) -> T:
        """Calls `take` on a helper thread. If the wait is ended first, the result goes to `unclaimed` or `put_back`."""

        def unwatched() -> T:
            _current.set(None)
            return take()

        self._raise_if_ended()
        attempt: Attempt[T] = (unclaimed and unclaimed.claim()) or Attempt(unwatched, put_back, self.runtime)
        try:
            while not attempt.result.done():
                attempt.join(self.next_pause())
                if not self.wait:
                    self.raise_if_interrupted()
                self._raise_if_ended()
        except BaseException:
            if unclaimed is None:
                attempt.drop()
            else:
                unclaimed.add(attempt)
            raise
        return attempt.result.result()

    def close(self) -> None:
        watchdog = self._watchdog
        self._watchdog = None
        self._on_slow = None
        self.connection = None
        self._on_tick = None
        if watchdog is not None:
            watchdog.remove(self)
            if self._hears_ctrl_c:
                watchdog.ctrl_c.stop_listening()

    def _raise_if_ended(self) -> None:
        if self.error is not None:
            raise self.error

    def _reason_to_stop(self) -> Exception | None:
        if self._interruption is not None and (error := self._interruption()) is not None:
            return error
        if self.is_unwinding or self.runtime.is_cancelled() or self._hit_by_ctrl_c == self.wait != 0:
            return NoConnection("a wait for the database was interrupted")
        return None

    def _inspect(self, now: float, has_ctrl_c: bool) -> None:
        """Runs on the watchdog's thread, once in each tick."""
        if not (wait := self.wait):
            return
        if (on_tick := self._on_tick) is not None:
            on_tick()
        if not self.is_active:
            return
        if wait != self._seen:
            self._seen = wait
            self._seen_at = now
            self._wanted_at = now
        if has_ctrl_c and self._hears_ctrl_c:
            self._hit_by_ctrl_c = wait
        if (error := self._reason_to_stop()) is None:
            self._wanted_at = now
        elif now - self._wanted_at >= (_GRACE_AFTER_CLOSE if isinstance(error, Closed) else _GRACE):
            self.error = error
            self.is_interrupted = True
        if self.error is not None:
            shut_down(self.connection)
        elif now - self._seen_at >= self._slow_after and self._reported != wait and (on_slow := self._on_slow):
            on_slow(wait)
            self._reported = wait


class _Watchdog:
    """Its thread is a real one also under gevent, and runs only while there are watches."""

    def __init__(self) -> None:
        self.ctrl_c = CtrlC()
        self._watches: set[Watch] = set()
        self._running = unpatched("allocate_lock")()
        self._asleep = unpatched("allocate_lock")()
        # uWSGI forks without the GIL and without Python's hooks. A worker would hang if this thread held the GIL then.
        self._is_in_uwsgi_master = getattr(sys.modules.get("uwsgi"), "worker_id", lambda: None)() == 0

    def add(self, watch: Watch) -> None:
        self._watches.add(watch)
        if not self._running.locked():
            self._start()

    def remove(self, watch: Watch) -> None:
        self._watches.discard(watch)
        if self._is_in_uwsgi_master:
            self.stop_if_idle()

    def stop_if_idle(self) -> None:
        """Ends the thread now instead of at its next tick."""
        if self._watches or not self._running.locked():
            return
        with contextlib.suppress(RuntimeError):
            self._asleep.release()
        if self._running.acquire(timeout=2 * TICK):
            self._running.release()
            self._start()

    def _start(self) -> None:
        if self._watches and self._running.acquire(False):
            try:
                unpatched("start_new_thread")(self._run, ())
            except RuntimeError:
                # The next watch tries again.
                self._running.release()

    def _run(self) -> None:
        try:
            while True:
                self._asleep.acquire(timeout=TICK)
                watches = self._watches.copy()
                now = time.monotonic()
                has_ctrl_c = self.ctrl_c.take()
                if not watches:
                    return
                for watch in watches:
                    # If `on_slow` can't start a thread, the next tick tries again.
                    with contextlib.suppress(RuntimeError):
                        watch._inspect(now, has_ctrl_c)
        finally:
            self._running.release()
            self._start()


_watchdog = PerProcess(_Watchdog)


def _before_fork() -> None:
    if (watchdog := _watchdog.peek()) is not None:
        watchdog.stop_if_idle()


os.register_at_fork(before=_before_fork)


def current_watch() -> Watch | None:
    return _current.get()


def connecting[T](connect: Callable[[], T], driver_of: Callable[[T], object] = lambda opened: opened) -> T:
    """Opens a connection within the current wait, and watches it from then on. `connect` may run on another thread."""
    if (watch := _current.get()) is None or not watch.is_active:
        return connect()
    opened: T = watch.detached(connect, _close, watch.unclaimed)
    watch.connection = driver_of(opened)
    return opened


def _close(connection: Any) -> None:
    connection.close()


@contextlib.contextmanager
def bounded(seconds: float) -> Iterator[Watch]:
    """Makes the block one wait, which fails with `NoConnection` after a fixed time. Set the watch's `connection`."""

    def give_up(wait: int) -> None:
        watch.abandon(wait, f"the database has not answered for {seconds:g} s, so its connection is abandoned")

    caller = current_caller()
    watch = Watch(Runtime(), None if caller is None else caller.interruption, seconds, give_up)
    try:
        with watch:
            yield watch
    except Exception as error:
        if watch.error is None or watch.error is error:
            raise
        raise watch.error from error
    finally:
        watch.close()
