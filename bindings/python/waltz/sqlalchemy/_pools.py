"""Waltz's connection pools for an engine, and the engine's own pool in a forked child."""

import asyncio
import contextlib
import os
import time
import weakref
from typing import Any

from sqlalchemy import Engine, Pool, QueuePool, SingletonThreadPool, StaticPool, event
from sqlalchemy.util import queue

from .._native import ProcessLocal, forks
from .._sql.pool import Limits
from .._sql.watchdog import connecting, current_watch
from .._support import idle_connections
from .._support.process import PerProcess
from ._runtime import start_task

# For each engine, `forks()` in the process that created its current pool.
_owners: weakref.WeakKeyDictionary[Engine, int] = weakref.WeakKeyDictionary()
# Finalizing an inherited connection can end the parent's database session. A child never frees this list.
_inherited: list[Pool] = []
_keeps_inherited = ProcessLocal(_inherited)


class Pools:
    """Two copies of the engine's pool for one process: one for snapshots, and one for the callbacks.

    Requests that hold connections while they wait for a decision can therefore starve neither.
    """

    def __init__(self, engine: Engine) -> None:
        _replace_if_inherited(engine)
        self._engine = engine
        self._pools = {for_snapshot: copy_pool(engine) for for_snapshot in (False, True)}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._needed_at: dict[tuple[bool, int], float] = {}
        """For each pool and number of connections, when that many were last in use."""
        # An SQLite database in memory lasts only as long as one of its connections.
        if engine.dialect.name != "sqlite":
            idle_connections.register(self)

    def get(self, *, for_snapshot: bool) -> Pool:
        """Returns the pool from which the caller is about to take a connection."""
        pool = self._pools[for_snapshot]
        if isinstance(pool, QueuePool):
            self._needed_at[for_snapshot, pool.checkedout() + 1] = time.monotonic()
        if self._engine.dialect.is_async:
            self._loop = asyncio.get_running_loop()
        return pool

    def close_idle(self) -> None:
        """Closes the connections that a past peak of the load has left. SQLAlchemy would keep `pool_size` for ever."""
        if not self._engine.dialect.is_async:
            self._shrink()
        elif self._loop is not None and self._loop.is_running():
            self._loop.call_soon_threadsafe(start_task, self._shrink)

    def _shrink(self) -> None:
        for for_snapshot, pool in self._pools.items():
            with contextlib.suppress(queue.Empty):
                while isinstance(pool, QueuePool) and pool.checkedin() + pool.checkedout() > self._needed(for_snapshot):
                    entry = pool._pool.get(False)
                    pool._dec_overflow()
                    entry.close()

    def _needed(self, for_snapshot: bool) -> int:
        now = time.monotonic()
        ages = {count: now - at for (key, count), at in self._needed_at.copy().items() if key == for_snapshot}
        recent = [count for count, age in ages.items() if age < idle_connections.SECONDS_FOR_SURPLUS]
        return max(recent, default=int(any(age < Limits.idle for age in ages.values())))

    def is_current(self, pool: Pool) -> bool:
        """False after `clear`: the pool's connections must then be closed when they are returned."""
        return pool in self._pools.values()

    def clear(self) -> None:
        """Closes the idle connections, and starts new pools."""
        former = self._pools
        self._pools = {key: copy_pool(self._engine) for key in self._pools}
        for pool in former.values():
            pool.dispose()


def copy_pool(engine: Engine) -> Pool:
    """Returns an empty pool with the engine's settings and listeners, whose waits the current watch can end.

    SQLAlchemy has no event before it queues or pings, and none that covers a `creator`. So this wraps two private
    methods of the copy. The application's listeners still run on the caller's thread.
    """
    pool = engine.pool.recreate()
    create = pool._invoke_creator
    get = pool._do_get
    driver_of = engine.dialect.get_driver_connection

    def get_watched() -> Any:
        if (watch := current_watch()) is None:
            return get()
        if isinstance(pool, QueuePool) and not pool.checkedin() and 0 <= pool._max_overflow <= pool.overflow():
            with watch.queueing():
                entry = watch.detached(get, pool._do_return_conn)
        else:
            entry = get()
        watch.connection = entry.driver_connection
        return entry

    vars(pool)["_do_get"] = get_watched
    if engine.dialect.name != "sqlite":
        vars(pool)["_invoke_creator"] = lambda entry: connecting(lambda: create(entry), driver_of)
    if engine.dialect.driver == "asyncpg":
        event.listen(pool, "close", _close_without_waiting)
    return pool


def _close_without_waiting(connection: Any, _entry: object) -> None:
    """asyncpg's `close` waits for the server. A connection in use is watched, and may have a query to cancel."""
    if not connection.driver_connection.is_in_transaction():
        connection.driver_connection.terminate()


def pools_for(engine: Engine) -> PerProcess[Pools]:
    """Returns Waltz's pools for the engine, and protects the engine's own pool against forks from now on."""
    if isinstance(engine.pool, StaticPool | SingletonThreadPool):
        raise ValueError(
            f"Waltz needs several connections to the same database, which a {type(engine.pool).__name__} does not "
            "give: with SQLite, use a file instead of memory"
        )
    _replace_if_inherited(engine)
    return PerProcess(lambda: Pools(engine))


def _replace_if_inherited(engine: Engine) -> None:
    # An engine that a child sees first may still be from the process that imported Waltz.
    if _owners.setdefault(engine, 0) != forks():
        _inherited.append(engine.pool)
        engine.dispose(close=False)
        _owners[engine] = forks()


def _after_fork() -> None:
    for engine in list(_owners):
        _replace_if_inherited(engine)


# uWSGI runs no hooks. There, `Pools` replaces the engine's pool when Waltz first uses the database.
os.register_at_fork(after_in_child=_after_fork)
