"""Runs the handlers of workers on threads or asyncio tasks.

The native library decides which job runs where, and how many threads or tasks a worker has: it hands out one runner
for each, and more to replace those that are stuck in a handler that has timed out.
"""

import asyncio
import contextlib
import signal
import threading
import time
import traceback
from collections.abc import Callable, Collection, Coroutine, Generator, Iterable
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, TypedDict

from .._errors import Closed, InDoubt
from .._execution.callbacks import logger
from .._execution.caller import Caller
from .._execution.closing import Closer
from .._execution.decision import Decision
from .._execution.draft import Repeated
from .._execution.jobs import Job
from .._native import Object
from .._support.functions import awaited, finished, require_function, require_synchronous
from .._support.thread_hooks import end_thread, hooked_task
from .._support.tracing import continuing, current_labels, running
from .._values import micros, since_1970
from .dispatch import Dispatcher, EntitiesOption, OnExhausted, Subscription

if TYPE_CHECKING:
    from .asynchronous import AsyncClient
    from .blocking import Client

type Handler = Callable[[Job], object]

_SECONDS_BETWEEN_THREAD_STARTS = 1
# These outcomes of a final decision need not fail the attempt, and the native library logs them.
_DISCARDED = Closed, InDoubt, Repeated


class WorkerOptions(TypedDict, total=False):
    """The keyword arguments of `Client.worker`. Durations are in seconds."""

    events: Iterable[str]
    """The events that are jobs. Without any, the worker handles only timers and messages.

    An event that is added later makes jobs from then on.
    """
    entities: EntitiesOption
    """Makes a job of each change of these entities. `Job.change` returns it, and `Job.key` its entity's key.

    The changes of one transaction run one after another, each with its own id, attempts and result. A worker that is
    declared before its client exists can give a function, which takes the client and returns the handle.
    """
    changes: Collection[type]
    """The classes of the changes of `entities` that are jobs; all by default. An added one makes jobs from then on."""
    key: str
    """The label, tag or JSON field that orders jobs, such as "customer.id". By default they are not ordered.

    The label "key.0" has the key of a changed entity. The key of an erasure is the person's id.
    """
    version: int
    """Increase this to remove an event or a class of changes, or to change the key; 0 by default."""
    start: Literal["beginning", "end"] | datetime | None
    """Where a new worker begins. It is required if the log already has its events. An existing worker ignores it."""
    concurrency: int
    """How many handlers this process runs at a time; 8 by default. Up to 64 that have timed out don't count."""
    attempts: int
    """How many failures park a job; 10 by default."""
    on_exhausted: OnExhausted
    """Ends a job whose attempts are used up, which is then not parked. It takes the `Job` and an `Exhaustion`.

    It runs in place of the handler, and what it appends or decides is committed exactly once, with the job's
    completion. If it raises an exception, it runs again after a backoff. Only `FinalFailure` parks the job.
    """
    reads_rows: bool
    """False declares that the jobs don't read the client's database. They then go on while it is stalled or down."""
    backoff: float
    """The wait before the first retry; 1 by default. It doubles with each failure."""
    max_backoff: float
    """The limit of that doubling; 300 by default."""
    timeout: float
    """An attempt that takes longer has failed; 30 by default."""
    lease: float
    """How long a silent process keeps its jobs; 3 by default."""


def _prepare(
    client: object, name: str, options: WorkerOptions, require: Callable[[object, str], None]
) -> tuple[tuple[object, ...], Dispatcher]:
    """Returns the arguments of the native call, and what calls the application's functions."""
    arguments = _parse(name, options)
    if (on_exhausted := options.get("on_exhausted")) is not None:
        require(on_exhausted, "on_exhausted")
    entities = options.get("entities")
    subscription = None if entities is None else Subscription(client, entities, options.get("changes"))
    subscribed = (None, None) if subscription is None else (subscription.kind, subscription.names)
    flags = on_exhausted is not None, bool(options.get("reads_rows", True))
    return (*arguments, *subscribed, *flags), Dispatcher(subscription, on_exhausted)


def _parse(name: str, options: WorkerOptions) -> tuple[object, ...]:
    """Checks the options, and returns the arguments of the native call that need no client."""
    if unknown := options.keys() - WorkerOptions.__annotations__.keys():
        raise TypeError(f"a worker has no option {min(unknown)!r}; it has {', '.join(WorkerOptions.__annotations__)}")
    concurrency = options.get("concurrency", 8)
    start = options.get("start")
    if not 1 <= concurrency <= 4096:
        raise ValueError(f"`concurrency` has to be from 1 to 4096, not {concurrency}")
    if isinstance(options.get("entities"), type):
        raise TypeError("`entities` has to be a handle, such as `client.entities(Order, 4)`, and not a class")
    if (changes := options.get("changes")) is not None:
        if options.get("entities") is None:
            raise TypeError("`changes` needs the option `entities`")
        if not isinstance(changes, Collection) or not changes or not all(isinstance(one, type) for one in changes):
            raise TypeError(f"`changes` has to be a list of one or more classes, not {changes!r}")
    definition = options.get("events"), options.get("key"), options.get("version")
    first = since_1970(start) if isinstance(start, datetime) else start
    times = options.get("backoff"), options.get("max_backoff"), options.get("timeout"), options.get("lease")
    return name, *definition, first, options.get("attempts"), *map(micros, times), concurrency


def _close_micros(timeout: float | None) -> int | None:
    return None if timeout is None or timeout > threading.TIMEOUT_MAX else micros(timeout)


def _job(task: list[Any], closer: Closer, timeout: float) -> Job:
    return Job(task, Caller(closer, time.monotonic() + timeout, job=task[5]))


def _log_close(has_finished_jobs: bool) -> None:
    if not has_finished_jobs:
        with contextlib.suppress(Exception):
            logger.warning("a worker was closed before all its jobs were committed; its unfinished jobs will run again")


def _is_exit_by_signal(error: BaseException) -> bool:
    """Whether a signal handler has ended the program. Python raises that in whichever code is running."""
    if not isinstance(error, SystemExit | KeyboardInterrupt):
        return False
    handlers = [signal.getsignal(number) for number in signal.valid_signals()]
    codes = [getattr(getattr(handler, "func", handler), "__code__", None) for handler in handlers]
    return any(frame.f_code in codes for frame, _ in traceback.walk_tb(error.__traceback__))


class Worker:
    """This process's share of a worker, created by `Client.worker`. It runs until it or its client is closed."""

    def __init__(self, client: Client, name: str, options: WorkerOptions, handler: Handler) -> None:
        require_synchronous(handler, "handler")
        self.handler = handler
        self._client = client
        self._name = name
        arguments, self._dispatcher = _prepare(client, name, options, require_synchronous)
        native, timeout = self._open(arguments)
        self._native: Object = native
        self._timeout: float = timeout / 1e6
        self._threads: set[threading.Thread] = set()
        self._supervisor = threading.Thread(target=self._supervise, name=f"waltz-{name}-supervisor", daemon=True)
        client._closer.workers.add(self)
        self._supervisor.start()

    @property
    def problems(self) -> dict[int, str]:
        """The errors that currently block this process, by partition. The worker keeps trying."""
        return dict(self._native.ask("problems"))

    def wait(self) -> None:
        """Blocks until the worker is closed, for a process that has nothing else to do."""
        self._supervisor.join()

    def close(self, timeout: float | None = None) -> None:
        """Waits until the running jobs are committed or time out, and hands this process's share to the others.

        After `timeout`, or at once inside a handler, the running jobs are given up and will run again. That counts
        as no failure or crash, and recording it can take another second.
        """
        if not self._native.inherited:
            timeout = 0 if threading.current_thread() in self._threads else timeout
            _log_close(self._native.ask("close", _close_micros(timeout)))

    def _open(self, arguments: tuple[object, ...]) -> tuple[Object, int]:
        """Returns the native worker, and the timeout of its handlers in microseconds."""
        native, timeout = self._client._native.ask("worker", *arguments)
        return native, timeout

    def _stop(self) -> None:
        self._native.ask("stop")

    def _supervise(self) -> None:
        while self._start_next_thread():
            pass
        self._client._closer.workers.discard(self)

    def _start_next_thread(self) -> bool:
        """Waits until another thread is needed, and starts it. Returns false once the worker is closed."""
        if (runner := self._native.ask_in_background("next_runner")) is None:
            return False
        try:
            threading.Thread(target=self._work, args=[runner], name=f"waltz-{self._name}", daemon=True).start()
        except RuntimeError as error:
            # Dropping the runner makes the native library ask again.
            with contextlib.suppress(Exception):
                logger.error("worker %r can't start a thread, and will try again: %s", self._name, str(error))
            time.sleep(_SECONDS_BETWEEN_THREAD_STARTS)
        return True

    def _work(self, runner: Object) -> None:
        self._threads.add(threading.current_thread())
        try:
            while task := runner.ask_in_background("next"):
                self._attempt(_job(task, self._client._closer, self._timeout))
        finally:
            end_thread()
            self._threads.discard(threading.current_thread())

    def _attempt(self, job: Job) -> None:
        try:
            with hooked_task(), running(self._name, job.attempt, job.transaction), job._caller:
                finished(self._dispatcher.call(self.handler, job), "handler")
                trace = current_labels()
            if (decide := job._complete(trace)) is not None:
                with hooked_task(), continuing(trace), contextlib.suppress(*_DISCARDED):
                    self._client._submit(job._asker, job.partition, decide, job._decision_timeout(), None)
        except BaseException as error:
            job._fail(error)


class AsyncWorker:
    """Like `Worker`, for an `AsyncClient`. It starts in the background: await it to wait for that and get any error."""

    def __init__(self, client: AsyncClient, name: str, options: WorkerOptions, handler: Handler) -> None:
        require_function(handler, "handler")
        client._calls.check_loop()
        self.handler = handler
        self._client = client
        self._name = name
        self._native: Object | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self._has_closed = False
        # Cancelling a task cancels the future that it awaits at once. So this shows that all tasks were cancelled, as
        # at the end of `asyncio.run`, before any handler has seen its own cancellation.
        self._shutdown: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        arguments, self._dispatcher = _prepare(client, name, options, require_function)
        self._starting = asyncio.create_task(self._start(arguments))
        client._async_workers.add(self)

    def __await__(self) -> Generator[Any, None, AsyncWorker]:
        return self._starting.__await__()

    @property
    def problems(self) -> dict[int, str]:
        """See `Worker.problems`. Raises the error of a worker that could not start."""
        if self._starting.done() and not self._starting.cancelled():
            self._starting.result()
        return {} if self._native is None else dict(self._native.ask("problems"))

    async def close(self, timeout: float | None = None) -> None:
        """See `Worker.close`. Cancelling this gives up the running jobs."""
        self._client._calls.check_loop()
        try:
            self._stop()
            await self._drain(timeout)
        finally:
            self._cancel()

    def _stop(self) -> None:
        if self._native is None:
            self._starting.cancel()
        else:
            self._native.ask("stop")

    async def _drain(self, timeout: float | None) -> None:
        """Waits until the stopped worker has closed, and gives up the jobs that are still running then."""
        if self._native is not None:
            timeout = 0 if asyncio.current_task() in self._tasks else timeout
            has_finished_jobs = False
            try:
                has_finished_jobs = await self._client._calls.ask(self._native, "close", (_close_micros(timeout),))
            finally:
                self._has_closed = True
                _log_close(has_finished_jobs)

    def _give_up(self) -> None:
        """Closes without waiting for the jobs, so that a shutdown counts as neither their failure nor a crash.

        The event loop may be about to end, so this blocks until the cluster has recorded it, for a second at most.
        """
        if self._native is not None and not self._has_closed and not self._native.inherited:
            self._has_closed = True
            _log_close(self._native.ask("close", 0))

    def _cancel(self) -> None:
        self._client._async_workers.discard(self)
        for task in self._starting, *self._tasks:
            task.cancel()

    def _spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _open(self, arguments: tuple[object, ...]) -> tuple[Object, int]:
        native, timeout = await self._client._ask("worker", *arguments)
        return native, timeout

    async def _start(self, arguments: tuple[object, ...]) -> AsyncWorker:
        try:
            native, timeout = await self._open(arguments)
        except Exception as error:
            logger.error("worker %r could not start: %s", arguments[0], error)
            raise
        self._native = native
        self._spawn(self._give_up_at_shutdown())
        self._spawn(self._supervise(native, timeout / 1e6))
        return self

    async def _give_up_at_shutdown(self) -> None:
        try:
            await self._shutdown
        except asyncio.CancelledError:
            self._give_up()
            raise

    async def _supervise(self, native: Object, timeout: float) -> None:
        while (runner := await self._client._calls.ask(native, "next_runner")) is not None:
            self._spawn(self._work(runner, timeout))

    async def _work(self, runner: Object, timeout: float) -> None:
        loop = asyncio.get_running_loop()
        late = f"the handler took longer than {timeout} s"
        while task := await self._client._calls.ask(runner, "next"):
            # In a task of its own, a handler that is cancelled does not end this loop.
            job = _job(task, self._client._closer, timeout)
            attempt = self._spawn(self._attempt(job))
            timer = loop.call_later(timeout, attempt.cancel, late)
            try:
                await asyncio.wait([attempt])
            finally:
                timer.cancel()
            if not attempt.cancelled() and (final := attempt.result()) is not None:
                await asyncio.wait([self._spawn(self._decide(job, *final))])

    async def _attempt(self, job: Job) -> tuple[Callable[[Decision], Any], dict[str, str]] | None:
        """Runs the handler, and returns its final decision, which has a timeout of its own, and its trace labels."""
        try:
            with running(self._name, job.attempt, job.transaction):
                async with job._caller:
                    await awaited(self._dispatcher.call(self.handler, job), "handler")
                trace = current_labels()
            return None if (decide := job._complete(trace)) is None else (decide, trace)
        except BaseException as error:
            self._fail(job, error)
            return None

    async def _decide(self, job: Job, decide: Callable[[Decision], Any], trace: dict[str, str]) -> None:
        try:
            with continuing(trace), contextlib.suppress(*_DISCARDED):
                await self._client._submit(job._asker, job.partition, decide, job._decision_timeout(), None)
        except BaseException as error:
            self._fail(job, error)

    def _fail(self, job: Job, error: BaseException) -> None:
        """Fails an attempt, unless a shutdown has ended it. A handler's own `SystemExit` does not stop the loop."""
        if _is_exit_by_signal(error):
            self._give_up()
            raise error
        if self._shutdown.cancelled():
            self._give_up()
        job._fail(error)
