"""Waltz's connection pools for an engine, and the engine's own pool in a forked child."""

import os
import weakref

from sqlalchemy import Engine, Pool, SingletonThreadPool, StaticPool

from .._native import ProcessLocal, forks
from .._process import PerProcess

# For each engine, `forks()` in the process that created its current pool.
_owners: "weakref.WeakKeyDictionary[Engine, int]" = weakref.WeakKeyDictionary()
# Finalizing an inherited connection can end the parent's database session. A child never frees this list.
_inherited: list[Pool] = []
_keeps_inherited = ProcessLocal(_inherited)


class Pools:
    """Two copies of the engine's pool for one process: one for snapshots, and one for the callbacks.

    Requests that hold connections while they wait for a decision can therefore starve neither.
    """

    def __init__(self, engine: Engine) -> None:
        _replace_if_inherited(engine)
        self._pools = {for_snapshot: engine.pool.recreate() for for_snapshot in (False, True)}

    def get(self, *, for_snapshot: bool) -> Pool:
        return self._pools[for_snapshot]

    def is_current(self, pool: Pool) -> bool:
        """False after `clear`: the pool's connections must then be closed when they are returned."""
        return pool in self._pools.values()

    def clear(self) -> None:
        """Closes the idle connections, and starts new pools."""
        former, self._pools = self._pools, {key: pool.recreate() for key, pool in self._pools.items()}
        for pool in former.values():
            pool.dispose()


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
