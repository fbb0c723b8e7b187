"""A bounded pool of database connections. Each process needs its own."""

import contextlib
import math
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Protocol

from .._support import idle_connections
from .drivers import NoConnection
from .watchdog import TICK, current_watch


class Closeable(Protocol):
    def close(self) -> object: ...


@dataclass(frozen=True)
class Limits:
    """Times are in seconds."""

    size: int
    wait: float
    """How long a snapshot waits for a connection."""
    lifetime: float = 1800
    idle: float = 300

    def __post_init__(self) -> None:
        if self.size < 2:
            raise ValueError(f"the pool size is {self.size}, but `apply` and snapshots need one connection each")


class _Quota:
    """A semaphore under the pool's lock, which is cheaper than one with a lock of its own."""

    def __init__(self, size: int, lock: threading.Lock) -> None:
        self._free, self._waiting, self._freed = size, 0, threading.Condition(lock)

    def acquire(self, timeout: float = math.inf) -> bool:
        if not self._free and not self._wait(time.monotonic() + timeout):
            return False
        self._free -= 1
        return True

    def _wait(self, deadline: float) -> bool:
        watch = current_watch()
        self._waiting += 1
        try:
            with contextlib.nullcontext() if watch is None else watch.queueing():
                while not self._free:
                    if watch is not None:
                        watch.raise_if_interrupted()
                    if (left := deadline - time.monotonic()) <= 0:
                        return False
                    self._freed.wait(min(left, TICK if watch is None else watch.next_pause()))
        finally:
            self._waiting -= 1
        return True

    def release(self) -> None:
        self._free += 1
        if self._waiting:
            self._freed.notify()


@dataclass(eq=False)
class Pooled[C: Closeable]:
    connection: C
    generation: int
    opened_at: float
    returned_at: float = 0
    quota: _Quota | None = None
    """That of readers or writers, whichever has taken the connection."""


class Pool[C: Closeable]:
    """Has at most `limits.size` connections, one of which snapshots can never take.

    Expired connections are closed whenever the pool is used, and by `close_idle`.
    """

    def __init__(
        self,
        connect: Callable[[], C],
        limits: Limits,
        *,
        has_one_writer: bool,
        is_usable_here: Callable[[C], bool] = lambda _: True,
    ) -> None:
        self._connect = connect
        self._limits = limits
        self._is_usable_here = is_usable_here
        self._lock = threading.Lock()
        self._users = _Quota(limits.size, self._lock)
        self._readers = _Quota(limits.size - 1, self._lock)
        # SQLite's writers poll for their turn. The writers of one process queue here instead.
        self._writers = _Quota(1 if has_one_writer else limits.size, self._lock)
        self._idle: list[Pooled[C]] = []
        self._in_use = 0
        self._generation = 0
        idle_connections.register(self)

    def unpooled(self) -> Pool[C]:
        """A pool for the same database that has its own quota, and keeps no connection."""
        return Pool(self._connect, replace(self._limits, idle=0), has_one_writer=False)

    def take(self, *, for_snapshot: bool) -> Pooled[C]:
        """Waits for a connection. Only a snapshot can time out: others queue behind users whose waits are bounded."""
        quota = self._readers if for_snapshot else self._writers
        with self._lock:
            if not quota.acquire(self._limits.wait if for_snapshot else math.inf):
                raise NoConnection(
                    f"all {self._limits.size - 1} database connections for snapshots stayed in use for "
                    f"{self._limits.wait} seconds: keep snapshots short, don't nest them, or raise the pool size"
                )
            try:
                self._users.acquire()
            except BaseException:
                quota.release()
                raise
            self._in_use += 1
            generation = self._generation
        try:
            pooled = self._reuse() or Pooled(self._connect(), generation, time.monotonic())
        except BaseException:
            self._release(quota)
            raise
        pooled.quota = quota
        return pooled

    def give_back(self, pooled: Pooled[C], *, reusable: bool) -> None:
        """Returns a connection that has no open transaction, or closes one that is not `reusable`."""
        quota = pooled.quota
        pooled.quota = None
        pooled.returned_at = time.monotonic()
        assert quota is not None
        try:
            with self._lock:
                if reusable:
                    self._idle.append(pooled)
                closing = self._remove_expired() + ([] if reusable else [pooled])
            _close_all(closing)
        finally:
            self._release(quota)

    def clear(self) -> None:
        """Closes the idle connections now, and the others when they are returned. The pool stays usable."""
        with self._lock:
            self._generation += 1
            closing = self._remove_expired()
        _close_all(closing)

    def close_idle(self) -> None:
        """Closes the expired connections, and those that a past peak of the load has left."""
        with self._lock:
            closing = self._remove_expired()
            unused_since = time.monotonic() - idle_connections.SECONDS_FOR_SURPLUS
            while len(self._idle) > 1 and self._idle[0].returned_at <= unused_since:
                closing.append(self._idle.pop(0))
        _close_all(closing)

    def _reuse(self) -> Pooled[C] | None:
        """Takes the most recently used idle connection, so that surplus ones expire."""
        with self._lock:
            closing = self._remove_expired()
            found = next((idle for idle in reversed(self._idle) if self._is_usable_here(idle.connection)), None)
            if found is not None:
                self._idle.remove(found)
            elif self._idle and len(self._idle) + self._in_use > self._limits.size:
                closing.append(self._idle.pop(0))
        _close_all(closing)
        return found

    def _remove_expired(self) -> list[Pooled[C]]:
        now = time.monotonic()
        limits = self._limits
        expired = [
            idle
            for idle in self._idle
            if idle.generation != self._generation
            or now - idle.opened_at >= limits.lifetime
            or now - idle.returned_at >= limits.idle
        ]
        for idle in expired:
            self._idle.remove(idle)
        return expired

    def _release(self, quota: _Quota) -> None:
        with self._lock:
            self._in_use -= 1
            self._users.release()
            quota.release()


def _close_all[C: Closeable](closing: list[Pooled[C]]) -> None:
    while closing:
        # A broken connection may fail to close. One of `sqlite3` from another thread closes when it is dropped.
        with contextlib.suppress(Exception):
            closing.pop().connection.close()
