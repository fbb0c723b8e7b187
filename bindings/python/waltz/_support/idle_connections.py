"""Closes the idle connections of this process's pools. Each client with database callbacks has a thread for that."""

import contextlib
import threading
import weakref
from typing import Protocol

from .._native import forks
from .process import PerProcess

# A pool keeps only one of the connections that it has not needed for this time.
SECONDS_FOR_SURPLUS = 5.0


class Shrinkable(Protocol):
    def close_idle(self) -> None: ...


_pools: PerProcess[set[weakref.ref[Shrinkable]]] = PerProcess(set)


def register(pool: Shrinkable) -> None:
    pools = _pools.get()
    pools.add(weakref.ref(pool, pools.discard))


def close_idle_until(stopped: threading.Event) -> None:
    # Under gevent this is a greenlet, and so it is copied into a forked child.
    process = forks()
    while not stopped.wait(SECONDS_FOR_SURPLUS / 2) and forks() == process:
        _close_idle()


def _close_idle() -> None:
    for reference in _pools.get().copy():
        if (pool := reference()) is not None:
            # A broken connection may fail to close.
            with contextlib.suppress(Exception):
                pool.close_idle()
