"""The application's callbacks, and the threads that call them."""

import asyncio
import contextlib
import contextvars
import inspect
import logging
import operator
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent import futures
from typing import TYPE_CHECKING, Any

from .._errors import Closed, DatabaseWentBack, NotYetKnown, error_of, failure_of
from .._gevent import let_others_run, thread_or_greenlet
from .._native import Object, Transaction
from .._support import tracing
from .._support.functions import awaited, discard, finished, refuse_generator, require_function, require_synchronous
from .._support.idle_connections import close_idle_until
from .._support.loop import Calls
from .._support.thread_hooks import end_thread, hooked_task
from .._values import END, Position, _End, position_of
from .caller import Caller
from .closing import Closer
from .deadlocks import Deadlocks
from .turns import Turns

if TYPE_CHECKING:
    from .._sql.marks import Marks

logger = logging.getLogger("waltz")
in_callback = contextvars.ContextVar("in_callback", default=False)

_LEVELS = {"ERROR": logging.ERROR, "WARN": logging.WARNING, "INFO": logging.INFO}
_APPLIED_AT_ONCE = 256
_SECONDS_OF_A_TURN_IN_THE_LOOP = 0.001
_SECONDS_BETWEEN_LOOP_CHECKS = 1
_MOST_THREADS_FOR_TRIALS = 64


class Callbacks:
    """Applies committed transactions to the application's state. `Database` implements this class for SQL.

    The client calls these methods on its own threads: sequentially and in order within a partition, and concurrently
    for different partitions. With an `AsyncClient`, each method may be a coroutine, which runs in the client's loop.
    `connect` rejects coroutines with a `TypeError`, and both clients reject generators.

    Unlike a `Database`, your own callbacks get every transaction, including those for which `is_bookkeeping` is true.
    """

    def position(self, partition: int) -> int | Position | _End | Awaitable[int | Position | _End]:
        """Returns the mark or `Position` up to which the partition is applied, or `END`. The feed starts after it."""
        raise NotImplementedError(f"{type(self).__name__} must implement `position` to return its applied mark")

    def apply(self, transaction: Transaction) -> Awaitable[None] | None:
        """Applies a committed transaction. If this method raises, the transaction is delivered again."""
        raise NotImplementedError(f"{type(self).__name__} must implement `apply` or `apply_some`")

    def apply_some(self, ready: Sequence[Transaction]) -> int | Awaitable[int]:
        """Applies a non-empty prefix of `ready` and returns its length. An exception means nothing was applied."""
        transaction = ready[0]
        if tracing.active is None or inspect.iscoroutinefunction(self.apply):
            result = self.apply(transaction)
        else:
            with tracing.applying(transaction):
                result = self.apply(transaction)
        if result is None:
            return 1
        if inspect.isawaitable(result):
            return _one_after(transaction, result)
        refuse_generator(result, "apply")
        return 1

    def follow(self, partition: int, log: str, former: Position | None) -> Awaitable[None] | None:
        """Stores the log id with the partition's mark, for `position` to return.

        If `former` is set, the log has a new id after an unsafe recovery. In that case, replace the stored id only if
        the stored mark is at most `former.mark`.
        """

    def failed(self, transaction: Transaction, error: BaseException) -> Awaitable[None] | None:
        """Called when a transaction could not be applied. The default implementation logs the error."""
        logger.error("%r failed to apply, and will be retried", transaction, exc_info=error)
        return None

    def feed_ended(self, partition: int, error: Exception) -> Awaitable[None] | None:
        """Called when a partition's feed stops permanently, for example after a trim or a log id mismatch."""


class DatabaseCallbacks(Callbacks):
    """The base of the database integrations. Workers read their mark again, to notice a database that went back."""

    _marks: Marks[Any]

    async def _drive(self, work: Callable[[], None]) -> None:
        """Runs synchronous code that uses `_marks`, without blocking the event loop."""
        await asyncio.to_thread(work)

    def _read_stored_mark(self, partition: int) -> Awaitable[int] | int | None:
        """Returns the mark in the marks table, or `None` if a subclass gets its `position` from elsewhere."""
        raise NotImplementedError

    def _fact(self, request: object) -> object:
        """Reads or records a fact about the database. It is called only if there is a stored mark."""
        raise NotImplementedError

    def _native_marks(self) -> Object:
        """The argument of the native calls "connect", "rebuild" and "replay"."""
        raise NotImplementedError

    def _run_trial(self, trial: Object, calls: Calls | None) -> Awaitable[None] | None:
        """Drives a trial to its end. `calls` belongs to the client's event loop, if it has one."""
        raise NotImplementedError


async def _one_after(transaction: Transaction, applying: Awaitable[None]) -> int:
    with tracing.applying(transaction):
        await awaited(applying, "apply")
    return 1


def _applies_one_by_one(callbacks: Callbacks) -> bool:
    return getattr(getattr(callbacks, "apply_some", None), "__func__", None) is Callbacks.apply_some


def check_callbacks(callbacks: Callbacks, can_await: bool) -> None:
    """Raises `TypeError` for callbacks that the client could not run."""
    if isinstance(callbacks, type) or not hasattr(callbacks, "position"):
        raise TypeError(f"`callbacks` has to be an instance of `waltz.Callbacks`, not {callbacks!r}")
    names = ["position", "follow", "apply_some", "failed", "feed_ended"]
    # An `apply_some` of the application's own decides what becomes of `apply`.
    if _applies_one_by_one(callbacks):
        names.append("apply")
    require = require_function if can_await else require_synchronous
    for name in names:
        if (function := getattr(callbacks, name, None)) is not None:
            require(function, name)


class CallbackThreads:
    """The threads of one client. They end when the native client has closed."""

    def __init__(self, new_worker: Callable[[CallbackThreads], Worker], count: int, has_database: bool) -> None:
        self._new_worker = new_worker
        self._count = count
        self._stopped = threading.Event()
        self._threads: list[threading.Thread] = []
        self._trials: set[int] = set()
        self._growing = threading.Lock()
        for _ in range(count):
            self._start(self._work, "waltz-callbacks")
        if has_database:
            self._start(lambda: close_idle_until(self._stopped), "waltz-idle")

    def begin_trial(self, partition: int) -> None:
        """Keeps a thread free for other partitions, since a trial mostly waits. `threads=1` means no concurrency."""
        self._trials.add(partition)
        with self._growing:
            if 1 < self._count <= len(self._trials) < _MOST_THREADS_FOR_TRIALS:
                # Without the thread, other partitions only wait for the end of a trial.
                with contextlib.suppress(RuntimeError):
                    self._start(self._work, "waltz-callbacks")
                    self._count += 1

    def end_trial(self, partition: int) -> None:
        self._trials.discard(partition)

    def join(self) -> None:
        """Waits for callbacks that run, unless one of them is closing the client."""
        if threading.current_thread() not in self._threads:
            for thread in self._threads:
                thread.join()

    def _start(self, work: Callable[[], None], name: str) -> None:
        thread = threading.Thread(target=work, name=name, daemon=True)
        thread.start()
        self._threads.append(thread)

    def _work(self) -> None:
        try:
            self._new_worker(self).run()
        finally:
            self._stopped.set()


class Worker:
    """Runs a client's callback tasks until the client is closed. Each callback thread has its own worker."""

    def __init__(
        self,
        native: Object,
        callbacks: Callbacks,
        loop: asyncio.AbstractEventLoop | None,
        calls: Calls | None,
        deadlocks: Deadlocks,
        closer: Closer,
        turns: Turns,
        threads: CallbackThreads,
    ) -> None:
        self._native = native
        self._callbacks = callbacks
        self._loop = loop
        self._deadlocks = deadlocks
        self._calls = calls
        self._closer = closer
        self._turns = turns
        self._threads = threads
        self._blocked_partition: int | None = None

    def run(self) -> None:
        try:
            while (task := self._native.ask_in_background("next")) is not None:
                self._run_task(task)
                let_others_run()
        except Closed:
            # Under gevent this is a greenlet, and so it is copied into a forked child.
            if not self._native.inherited:
                raise
        finally:
            if not self._native.inherited:
                end_thread()

    def _run_task(self, task: list[Any]) -> None:
        self._blocked_partition = None if task[0] in ("log", "feed_end") else task[1]
        caller = thread_or_greenlet()
        self._deadlocks.callbacks[caller] = self._blocked_partition
        takes_turn = self._takes_turn(task)
        try:
            if takes_turn:
                self._turns.begin(self)
            with hooked_task(), Caller(self._closer, decides=False):
                self._do(task)
        # No exception may end the thread: partitions would wait for it.
        except BaseException:
            self._native.check_process()
            # The logger itself may be what has failed.
            with contextlib.suppress(BaseException):
                logger.exception("a callback failed")
        finally:
            del self._deadlocks.callbacks[caller]
            if takes_turn:
                self._turns.end(self)

    def _takes_turn(self, task: list[Any]) -> bool:
        """Partitions with a backlog catch up in parallel."""
        is_exempt = task[0] in ("log", "feed_end", "trial") or (task[0] == "apply" and len(task[3]) >= _APPLIED_AT_ONCE)
        return not is_exempt and isinstance(self._callbacks, DatabaseCallbacks)

    def _do(self, task: list[Any]) -> None:
        match task:
            case ["apply", _, asker, ready]:
                self._apply(asker, ready)
            case ["log", level, line]:
                logger.log(_LEVELS[level], "%s", line)
            case ["feed_end", partition, fault]:
                self._call("feed_ended", partition, error_of(fault))
            case [name, partition, asker, *arguments]:
                try:
                    self._answer(name, partition, asker, *arguments)
                except BaseException as error:
                    asker.ask("fail", *failure_of(error), 0)

    def _answer(self, name: str, partition: int, asker: Object, *arguments: Any) -> None:
        if name == "trial":
            self._threads.begin_trial(partition)
            try:
                self._call("_run_trial", *arguments, self._calls)
            finally:
                self._threads.end_trial(partition)
            asker.ask("done")
        elif name == "follow":
            log, former = arguments
            self._call("follow", partition, log, Position(*former) if former else None)
            asker.ask("done")
        elif name == "stored_mark":
            is_database = isinstance(self._callbacks, DatabaseCallbacks)
            asker.ask("stored_mark", self._call("_read_stored_mark", partition) if is_database else None)
        elif name == "fact":
            asker.ask("fact", self._call("_fact", *arguments))
        elif (place := self._call("position", partition)) is None:
            raise TypeError("`position` has returned None; return -1 if nothing was applied")
        else:
            asker.ask("position", *(() if place is END else position_of(place)))

    def _apply(self, asker: Object, ready: list[Transaction]) -> None:
        applied = 0

        async def apply_in_loop(apply: Callable[[Transaction], Awaitable[Any]]) -> None:
            nonlocal applied
            turn_ends = time.monotonic() + _SECONDS_OF_A_TURN_IN_THE_LOOP
            for transaction in ready:
                if tracing.active is not None:
                    await _one_after(transaction, apply(transaction))
                elif (result := await apply(transaction)) is not None:
                    await awaited(result, "apply")
                applied += 1
                # An `apply` that never waits would keep the application's other tasks from running.
                if applied < len(ready) and time.monotonic() > turn_ends:
                    await asyncio.sleep(0)
                    turn_ends = time.monotonic() + _SECONDS_OF_A_TURN_IN_THE_LOOP

        try:
            if _applies_one_by_one(self._callbacks) and inspect.iscoroutinefunction(self._callbacks.apply):
                self._native.check_process()
                self._result(apply_in_loop(self._callbacks.apply), "apply")
            while applied < len(ready):
                self._native.check_process()
                end = applied + _APPLIED_AT_ONCE
                while end < len(ready) and ready[end - 1].group_continues:
                    end += 1
                some = ready[applied:end]
                count = self._callbacks.apply_some(some)
                if type(count) is not int:
                    count = operator.index(self._result(count, "apply_some"))
                if not 0 < count <= len(some):
                    raise ValueError(f"`apply_some` says that it has applied {count} of {len(some)}")
                applied += count
        except BaseException as error:
            try:
                was_interrupted = isinstance(error, Closed) and self._closer.has_closed
                if not (was_interrupted or isinstance(error, NotYetKnown | DatabaseWentBack)):
                    self._call("failed", ready[applied], error)
            finally:
                asker.ask("fail", *failure_of(error), applied)
        else:
            asker.ask("done")

    def _call(self, name: str, *arguments: object) -> Any:
        self._native.check_process()
        return self._result(getattr(self._callbacks, name)(*arguments), name)

    def _result(self, returned: object, name: str) -> Any:
        """What a callback has returned, after the client's loop has awaited it if need be."""
        if self._loop is None or not inspect.isawaitable(returned):
            return finished(returned, name)
        if not self._loop.is_closed():
            running = asyncio.run_coroutine_threadsafe(self._await_in_loop(returned, name), self._loop)
            # A loop that is closed completes none of its futures.
            while not running.done() and not self._loop.is_closed():
                with contextlib.suppress(futures.TimeoutError):
                    running.exception(_SECONDS_BETWEEN_LOOP_CHECKS)
            if running.done():
                return running.result()
        else:
            discard(returned)
        raise RuntimeError(f"`{name}` cannot finish, because the client's loop was closed: close the client first")

    async def _await_in_loop(self, returned: object, name: str) -> Any:
        in_callback.set(True)
        task = self._deadlocks.current()
        self._deadlocks.callbacks[task] = self._blocked_partition
        try:
            return await awaited(returned, name)
        finally:
            del self._deadlocks.callbacks[task]
