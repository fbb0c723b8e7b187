"""What the clients for threads and for asyncio have in common."""

import asyncio
import atexit
import os
import threading
import weakref
from collections import deque
from collections.abc import Iterable, Mapping
from functools import partial
from itertools import chain, islice
from typing import Any, TypeAlias

from ._callbacks import Callbacks, Worker
from ._errors import Closed
from ._native import Object, Transaction, library
from ._values import Position
from .testing import TestCluster

Server: TypeAlias = str | Iterable[str] | TestCluster | None

_open: "weakref.WeakSet[Connection]" = weakref.WeakSet()


class Connection:
    """A client in the native part, and the threads of its callbacks."""

    def __init__(
        self,
        server: Server,
        callbacks: Callbacks | None,
        lazy: bool,
        threads: int,
        settings: Mapping[str, object],
        loop: asyncio.AbstractEventLoop | None,
    ) -> None:
        if threads < 1:
            raise ValueError("a client needs at least one thread")
        opener = server._native if isinstance(server, TestCluster) else library
        given = {**settings, "server": None if isinstance(server, TestCluster) else server}
        pairs = [(key, _setting(key, value)) for key, value in given.items() if value is not None]
        self._native: Object = opener.ask("open", pairs, callbacks is not None, lazy)
        worker = Worker(self._native, callbacks or Callbacks(), loop)
        # Without callbacks, one thread is enough for the lines of the log.
        count = 1 if callbacks is None else threads
        self._threads = [threading.Thread(target=worker.run, name="waltz-callbacks", daemon=True) for _ in range(count)]
        # A client that is forgotten must not keep its threads.
        self._forgotten = weakref.finalize(self, self._native.ask, "begin_to_close")
        self._forgotten.atexit = False
        for thread in self._threads:
            thread.start()
        _open.add(self)

    @property
    def partitions(self) -> int:
        """How many partitions the log has."""
        count: int = self._native.ask("partitions")
        return count

    @property
    def pending(self) -> int:
        """How many appends and decisions have not ended."""
        count: int = self._native.ask("pending")
        return count

    @property
    def standstills(self) -> dict[int, str]:
        """The partitions whose next transaction is not applied, and why. For health checks."""
        return dict(self._native.ask("standstills"))

    def applied(self, partition: int) -> int | None:
        """The mark of what the client has applied of a partition; `None` until that is mounted."""
        mark: int | None = self._native.ask("applied", partition)
        return mark

    def _join(self) -> None:
        """Waits for callbacks that run, unless one of them is closing the client."""
        _open.discard(self)
        if threading.current_thread() not in self._threads:
            for thread in self._threads:
                thread.join()


def _setting(key: str, value: object) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, os.PathLike):
        return os.fsdecode(value)
    if isinstance(value, Iterable):
        return ",".join(map(str, value)) or "none"
    if key.endswith("_timeout") and isinstance(value, int | float):
        return f"{round(value * 1000)}ms"
    return str(value)


class Reading:
    """A feed in the native part, and what it has given that the application has not taken."""

    def __init__(self, native: Object, client: Connection) -> None:
        self._native = native
        # A feed keeps its client from being forgotten.
        self._client = client
        self._ready: deque[Transaction] = deque()
        self._closed_at: dict[int, Position] | None = None

    @property
    def positions(self) -> dict[int, Position]:
        """How far each partition was given out. Another feed can go on `after` this."""
        if self._closed_at is not None:
            return dict(self._closed_at)
        positions = positions_of(self._native.ask("positions"))
        for waiting in reversed(self._ready):
            positions[waiting.partition] = positions[waiting.partition]._replace(mark=waiting.id - 1)
        return positions

    def close(self) -> None:
        """Ends the feed, also for whoever waits in it."""
        self._native.ask("close")
        self._closed_at = self.positions
        self._ready.clear()

    def _receive(self, seconds: float | None) -> bool:
        """Waits for a batch. False says that the feed has ended."""
        # No line of Python runs in between: Ctrl-C there would lose the batch, and leave `positions` beyond it.
        batches = iter(partial(self._native.ask_within, seconds, "next"), None)
        self._ready.extend(chain.from_iterable(islice(batches, 1)))
        return bool(self._ready)

    def _take_ready(self) -> list[Transaction]:
        ready = list(self._ready)
        self._ready.clear()
        return ready


def positions_of(told: list[Any]) -> dict[int, Position]:
    return {partition: Position(mark, log) for partition, mark, log in told}


class _Forked:
    """Stands for a client of the parent process, whose threads a child does not have."""

    def __getattr__(self, _: str) -> Any:
        raise Closed("this client belongs to the parent process: connect after the fork")


# What a child has inherited is never dropped: its locks may be held by threads that are gone.
_inherited: list[Object] = []


def _after_fork() -> None:
    for connection in list(_open):
        connection._forgotten.detach()
        _inherited.append(connection._native)
        vars(connection)["_native"] = _Forked()
    _open.clear()


@atexit.register
def _close_all() -> None:
    for connection in list(_open):
        connection._native.ask("close")


os.register_at_fork(after_in_child=_after_fork)
