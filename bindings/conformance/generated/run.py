"""Runs the schedule of a case on a real node and database, and records its history."""

import contextlib
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from harness.servers import execute

import waltz

from .case import Append, Call, Case, Hold, Migration
from .engines import Engine, PlainSession
from .events import Event, event_of
from .footprints import append_locks
from .history import Entry, Fault, History, Outcome
from .migrations import plans
from .reading import read_tables
from .schema import Schema
from .service import Service
from .sessions import hold_lock, migrate

# Only a failing case waits for the long timeout.
_LONG_TIMEOUT = 30
_SHORT_TIMEOUT = 0.15
_SLOW_MIGRATION = 2
"""A migration holds locks too, but one that takes fewer seconds is no reason for a timeout."""


def run(case: Case, engine: Engine, node: str, partitions: range, history: History) -> None:
    """`partitions` are those of the node's log that stand for the case's partitions. They have to be empty."""
    with contextlib.ExitStack() as stack:
        connection = stack.enter_context(contextlib.closing(engine.open_empty("service")))
        for statement in Schema(case).creation():
            execute(connection, statement)
        writer = stack.enter_context(waltz.connect(node, partitions=",".join(map(str, partitions))))
        services = [
            stack.enter_context(contextlib.closing(Service(case, instance, engine, node, partitions, history)))
            for instance in case.instances
        ]
        _Schedule(case, engine, services, writer, partitions, history).run()
        history.logs = [_read_log(writer, partition) for partition in partitions]
        for partition, log in zip(partitions, history.logs, strict=True):
            _wait_until_applied(services[0].client, partition, log)
        history.tables = read_tables(case, PlainSession(connection))


def _read_log(client: waltz.Client, partition: int) -> list[Entry]:
    with client.feed(partition, until_now=True) as feed:
        return [Entry(one.id, one.time, Event.decode(one.data)) for one in feed]


def _wait_until_applied(client: waltz.Client, partition: int, log: list[Entry]) -> None:
    try:
        client.wait_applied(partition, log[-1].id if log else None, timeout=_LONG_TIMEOUT)
    except waltz.WaltzError as error:
        raise Fault("a partition has stalled", str(error)) from None


class _Schedule:
    """Begins each item when a caller is free, and the migration or lock before it is in place."""

    def __init__(
        self,
        case: Case,
        engine: Engine,
        services: list[Service],
        writer: waltz.Client,
        partitions: range,
        history: History,
    ) -> None:
        self._case = case
        self._engine = engine
        self._services = services
        self._writer = writer
        self._partitions = partitions
        self._history = history
        self._plans = plans(case)
        self._free_callers = threading.Semaphore(case.callers)
        self._holds: list[Future[None]] = []

    def run(self) -> None:
        started: list[Future[None]] = []
        # Each migration builds on the previous one, so they share a thread.
        with ThreadPoolExecutor(len(self._case.schedule) + 1) as threads, ThreadPoolExecutor(1) as migrations:
            for service in self._services:
                service.client.flush()
            for number, item in enumerate(self._case.schedule):
                if isinstance(item, Call | Append):
                    self._free_callers.acquire()
                    started.append(threads.submit(self._request, number, item))
                elif isinstance(item, Hold):
                    self._holds.append(self._begin(threads, self._hold, number))
                elif number in self._plans:
                    started.append(self._begin(migrations, self._migrate, number))
        for future in (*started, *self._holds):
            future.result()

    @staticmethod
    def _begin(threads: ThreadPoolExecutor, work: Callable[[int, threading.Event], None], number: int) -> Future[None]:
        is_ready = threading.Event()
        future = threads.submit(work, number, is_ready)
        future.add_done_callback(lambda _: is_ready.set())
        is_ready.wait()
        return future

    def _migrate(self, number: int, is_ready: threading.Event) -> None:
        migration = self._case.schedule[number]
        assert isinstance(migration, Migration)
        began = time.monotonic()
        try:
            migrate(self._engine, self._plans[number], migration.pause, is_ready)
        except self._engine.errors as error:
            raise Fault("a migration has failed", f"migration {number}: {error!r}") from None
        ended = time.monotonic()
        if ended - began > _SLOW_MIGRATION:
            self._history.holds.append((began, ended))

    def _hold(self, number: int, is_ready: threading.Event) -> None:
        hold = self._case.schedule[number]
        assert isinstance(hold, Hold)
        began = time.monotonic()
        hold_lock(self._engine, hold, is_ready)
        self._history.holds.append((began, time.monotonic()))

    def _request(self, number: int, request: Call | Append) -> None:
        outcome = self._history.outcomes[number] = Outcome(began=time.monotonic())
        try:
            if isinstance(request, Append):
                outcome.id = self._append(number, request)
            else:
                outcome.is_impatient = request.is_impatient and not all(hold.done() for hold in self._holds)
                timeout = _SHORT_TIMEOUT if outcome.is_impatient else _LONG_TIMEOUT
                self._services[request.instance].submit(number, request, timeout)
        except Exception as error:
            outcome.error = error
        finally:
            outcome.ended = time.monotonic()
            self._free_callers.release()

    def _append(self, number: int, append: Append) -> int:
        steps = () if append.operation is None else self._case.operations[append.operation].steps
        locks = append_locks(self._case, steps, append.slot)
        data = event_of(number, append).encode()
        return self._writer.append(self._partitions[append.partition], data, append_locks=locks, timeout=_LONG_TIMEOUT)
