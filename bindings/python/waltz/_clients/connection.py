"""The base classes that the blocking and the asyncio clients and feeds share."""

import asyncio
import os
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import chain, islice
from typing import Any

from .._errors import Closed
from .._execution.callbacks import Callbacks, CallbackThreads, DatabaseCallbacks, Worker, check_callbacks
from .._execution.closing import Closer
from .._execution.deadlocks import Deadlocks
from .._execution.draft import Draft, group_arguments
from .._execution.turns import Turns
from .._native import Object, Transaction, library
from .._sql.checks import Checks, Recording
from .._support.loop import Calls
from .._support.process import PerProcess
from .._support.tracing import current_labels
from .._values import Position, Query, alternatives, checked_mark, micros
from . import workers
from .entity_worker import EntityWorker
from .health import Health, health_of
from .in_process import InProcessCluster

type Server = str | Iterable[str] | InProcessCluster | None


class Connection:
    """Owns a native client and its callback threads."""

    _calls: Calls
    """Set only for a client of an event loop."""

    def __init__(
        self,
        server: Server,
        callbacks: Callbacks | None,
        lazy: bool,
        threads: int,
        close_timeout: float,
        settings: Mapping[str, object],
        loop: asyncio.AbstractEventLoop | None,
        checks: Checks | bool | None = False,
    ) -> None:
        if threads < 1:
            raise ValueError("a client needs at least one thread")
        if not close_timeout >= 0:
            raise ValueError(f"`close_timeout` can't be {close_timeout}")
        if callbacks is not None:
            check_callbacks(callbacks, can_await=loop is not None)
        self._marks = callbacks._native_marks() if isinstance(callbacks, DatabaseCallbacks) else None
        self._recording: Recording | None = None
        self._checked_database: DatabaseCallbacks | None = None
        self._entity_checks: list[Callable[[bool], None]] | None = None
        """The check of each handle to entities, if that check is on. It keeps the handle open."""
        if checks:
            if not isinstance(server, InProcessCluster) or (callbacks is not None and self._marks is None):
                raise TypeError("`checks` needs a `TestCluster` as the server, and a `Database` or no callbacks")
            self._recording = server._recording_for(checks, self._marks)
            if self._marks is None:
                # The lock check must not see the decisions of a client without the database.
                self._recording = Recording(self._recording.options)
        elif checks is None and isinstance(server, InProcessCluster):
            self._recording = server._default_recording_for(self._marks)
        if self._recording is not None:
            self._entity_checks = [] if self._recording.options.entities else None
            if isinstance(callbacks, DatabaseCallbacks) and self._marks is not None:
                self._checked_database = callbacks
                self._recording.attach(self._marks)
        opener = server._native if isinstance(server, InProcessCluster) else library
        given = {**settings, "server": None if isinstance(server, InProcessCluster) else server}
        pairs = [(key, _setting(key, value)) for key, value in given.items() if value is not None]
        kinds = callbacks._marks.read_model_kinds if isinstance(callbacks, DatabaseCallbacks) else ()
        self._native: Object = opener.ask("open", pairs, callbacks is not None, bool(lazy), kinds)
        self._entity_worker = PerProcess(partial(EntityWorker, self._native))
        calls = None
        turns = Turns(partial(_pending, self._native))
        if loop is not None:
            calls = self._calls = Calls(self._native, loop)
        self._deadlocks = Deadlocks(loop, callbacks is not None and threads == 1, turns.admit_all)
        self._closer = Closer(self._native, close_timeout, self._deadlocks.before_applied)
        self._async_workers: set[workers.AsyncWorker] = set()
        # A client that is forgotten must not keep its threads.
        weakref.finalize(self, self._closer.close_forgotten).atexit = False
        if callbacks is None:
            # One thread is enough for the lines of the log.
            callbacks = Callbacks()
            threads = 1
        new_worker = partial(Worker, self._native, callbacks, loop, calls, self._deadlocks, self._closer, turns)
        self._threads = CallbackThreads(new_worker, threads, has_database=self._marks is not None)

    @property
    def health(self) -> Health:
        """The connection state and the lag of each partition. It never blocks, so health checks can read it."""
        return health_of(self._native.ask("health"))

    @property
    def partitions(self) -> int:
        """The number of partitions in the log."""
        count: int = self._native.ask("partitions")
        return count

    @property
    def pending(self) -> int:
        """The number of appends and decisions in flight."""
        count: int = self._native.ask("pending")
        return count

    @property
    def standstills(self) -> dict[int, str]:
        """The stalled partitions, each with the reason why its next transaction is not applied.

        Prefer `health`, which reports these stalls and all other problems.
        """
        return dict(self._native.ask("standstills"))

    def applied(self, partition: int) -> int | None:
        """Returns the mark up to which this client has applied a partition, or `None` until it is mounted."""
        mark: int | None = self._native.ask("applied", partition)
        return mark

    def _take_checks(self) -> Recording | None:
        """Returns the recording if the checks have to run before the client closes. That happens at most once."""
        recording = self._recording
        self._recording = None
        if recording is None or recording.is_run_by_framework or self._native.inherited:
            return None
        has_work = self._checked_database is not None or self._entity_checks
        if recording.by_default and not (has_work and self._native.ask("can_check")):
            return None
        return recording

    def _check_entities(self, recording: Recording) -> None:
        """Raises `AssertionError` if the check fails, or if neither it nor any other has something to check."""
        if self._checked_database is None and not self._entity_checks:
            raise AssertionError("Waltz's checks could not run: the client has no `Database`, and no entities to check")
        for check in self._entity_checks or ():
            check(recording.by_default)

    def _check_database(self, recording: Recording) -> None:
        checks_only_entities = self._entity_checks and not (recording.options.replay or recording.options.locks)
        if self._checked_database is not None and not checks_only_entities:
            recording.run(self._native, self._checked_database)

    def _wait_applied_arguments(self, partition: int, id: int | None, timeout: float | None) -> tuple[object, ...]:
        mark = -1 if id is None else checked_mark(id)
        applied = self.applied(partition)
        if timeout != 0 and mark > (-1 if applied is None else applied):
            self._deadlocks.before_applied(partition)
        return partition, mark, micros(timeout)

    def _group_arguments(
        self,
        partition: int,
        drafts: Draft | Iterable[Draft],
        unless: Query | None,
        at: int | None,
        timeout: float | None,
        retries: int | None,
    ) -> tuple[object, ...]:
        self._deadlocks.before_applied(partition)
        group = group_arguments(drafts, alternatives(unless), current_labels())
        return partition, checked_mark(at), micros(timeout), retries, *group

    def _before_import(self) -> None:
        for partition in range(self.partitions):
            self._deadlocks.before_applied(partition)


def _pending(native: Object) -> int:
    """Callbacks also run while the client is still connecting."""
    try:
        return int(native.ask("pending"))
    except Closed:
        return 0


def _setting(key: str, value: object) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, bytes | os.PathLike):
        return os.fsdecode(value)
    if isinstance(value, Iterable):
        return ",".join(map(str, value)) or "none"
    if key.endswith("_timeout") and isinstance(value, int | float):
        return f"{round(value * 1000)}ms"
    return str(value)


class Reading:
    """Owns a native feed, and buffers the transactions that the application has not read yet."""

    def __init__(self, native: Object, client: Connection) -> None:
        self._native = native
        # A feed keeps its client from being forgotten.
        self._client = client
        self._ready: deque[Transaction] = deque()
        self._closed_at: dict[int, Position] | None = None
        _feeds.add(self)

    @property
    def positions(self) -> dict[int, Position]:
        """The position up to which each partition was delivered. Pass this to `feed` as `after` to resume."""
        if self._closed_at is not None:
            return dict(self._closed_at)
        positions = positions_of(self._native.ask("positions"))
        for waiting in reversed(self._ready):
            positions[waiting.partition] = positions[waiting.partition]._replace(mark=waiting.id - 1)
        return positions

    def close(self) -> None:
        """Closes the feed, and wakes a waiting reader. In a forked child this does nothing."""
        if self._native.inherited:
            return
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


_feeds: weakref.WeakSet[Reading] = weakref.WeakSet()


def _empty_inherited_feeds() -> None:
    """Sends a loop over a feed to the native library, which refuses it. Checking each item would slow reading."""
    for feed in list(_feeds):
        feed._ready.clear()


os.register_at_fork(after_in_child=_empty_inherited_feeds)
