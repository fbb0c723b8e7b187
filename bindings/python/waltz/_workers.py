"""Runs the handlers of workers on threads or asyncio tasks. The Rust client decides which job runs where."""

import asyncio
import threading
from collections.abc import Callable, Generator, Iterable
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, TypedDict

from ._callbacks import logger
from ._functions import awaited, finished, require_function, require_synchronous
from ._jobs import Job
from ._native import Object
from ._tracing import applying
from ._values import micros, since_1970

if TYPE_CHECKING:
    from ._async import AsyncClient
    from ._client import Client

Handler = Callable[[Job], object]


class WorkerOptions(TypedDict, total=False):
    """The keyword arguments of `Client.worker`. Durations are in seconds."""

    events: Iterable[str]
    """The events that are jobs. Without any, the worker handles only timers and messages."""
    key: str
    """The label, tag or top-level JSON field that orders jobs. By default they are not ordered."""
    start: Literal["beginning", "end"] | datetime
    """The first event of a new worker; "beginning" by default."""
    concurrency: int
    """How many handlers this process runs at a time; 8 by default."""
    attempts: int
    """How many failures park a job; 10 by default."""
    backoff: float
    """The wait before the first retry; 1 by default. It doubles with each failure."""
    max_backoff: float
    """The limit of that doubling; 300 by default."""
    timeout: float
    """An attempt that takes longer has failed; 30 by default."""
    lease: float
    """How long a silent process keeps its jobs; 3 by default."""


def _parse(name: str, options: WorkerOptions) -> tuple[tuple[object, ...], int]:
    """Returns the arguments of the native call, and the concurrency."""
    if unknown := options.keys() - WorkerOptions.__annotations__.keys():
        raise TypeError(f"a worker has no option {min(unknown)!r}; it has {', '.join(WorkerOptions.__annotations__)}")
    concurrency, start = options.get("concurrency", 8), options.get("start", "beginning")
    if not 1 <= concurrency <= 4096:
        raise ValueError(f"`concurrency` has to be from 1 to 4096, not {concurrency}")
    first = since_1970(start) if isinstance(start, datetime) else start
    times = options.get("backoff"), options.get("max_backoff"), options.get("timeout"), options.get("lease")
    arguments = name, options.get("events"), options.get("key"), first, options.get("attempts"), *map(micros, times)
    return arguments, concurrency


class Worker:
    """This process's share of a worker, created by `Client.worker`. It runs until it or its client is closed."""

    def __init__(self, client: "Client", name: str, options: WorkerOptions, handler: Handler) -> None:
        require_synchronous(handler, "handler")
        arguments, concurrency = _parse(name, options)
        self.handler, self._client = handler, client
        self._native: Object = client._native.ask("worker", *arguments)[0]
        self._threads = [
            threading.Thread(target=self._work, name=f"waltz-{name}", daemon=True) for _ in range(concurrency)
        ]
        client._workers.add(self)
        for thread in self._threads:
            thread.start()

    @property
    def problems(self) -> dict[int, str]:
        """The errors that currently block this process, by partition. The worker keeps trying."""
        return dict(self._native.ask("problems"))

    def wait(self) -> None:
        """Blocks until the worker is closed, for a process that has nothing else to do."""
        for thread in self._threads:
            thread.join()

    def close(self, timeout: float | None = None) -> None:
        """Waits until the running jobs are committed, and hands this process's share to the others.

        After `timeout`, or at once inside a handler, the running jobs are given up and will run again.
        """
        if self._native.inherited:
            return
        self._client._workers.discard(self)
        try:
            self._native.ask_within(0 if threading.current_thread() in self._threads else timeout, "close")
        except TimeoutError:
            logger.warning("a worker was closed without waiting; its unfinished jobs will run again")

    def _work(self) -> None:
        while task := self._native.ask_in_background("next"):
            job = Job(task)
            try:
                with applying(job.transaction):
                    finished(self.handler(job), "handler")
                    job._complete()
            except BaseException as error:
                job._fail(error)


class AsyncWorker:
    """Like `Worker`, for an `AsyncClient`. It starts in the background: await it to wait for that and get any error."""

    def __init__(self, client: "AsyncClient", name: str, options: WorkerOptions, handler: Handler) -> None:
        require_function(handler, "handler")
        client._calls.check_loop()
        self.handler, self._client = handler, client
        self._native: Object | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._starting = asyncio.create_task(self._start(*_parse(name, options)))
        client._async_workers.add(self)

    def __await__(self) -> Generator[Any, None, "AsyncWorker"]:
        return self._starting.__await__()

    @property
    def problems(self) -> dict[int, str]:
        """See `Worker.problems`. Raises the error of a worker that could not start."""
        if self._starting.done() and not self._starting.cancelled():
            self._starting.result()
        return {} if self._native is None else dict(self._native.ask("problems"))

    async def close(self) -> None:
        """See `Worker.close`. Cancelling this gives up the running jobs."""
        try:
            if self._native is not None:
                await self._client._calls.ask(self._native, "close")
        finally:
            self._cancel()

    def _cancel(self) -> None:
        self._client._async_workers.discard(self)
        for task in self._starting, *self._tasks:
            task.cancel()

    async def _start(self, arguments: tuple[object, ...], concurrency: int) -> "AsyncWorker":
        try:
            native, timeout = await self._client._ask("worker", *arguments)
        except Exception as error:
            logger.error("worker %r could not start: %s", arguments[0], error)
            raise
        self._native = native
        self._tasks = [asyncio.create_task(self._work(native, timeout / 1e6)) for _ in range(concurrency)]
        return self

    async def _work(self, native: Object, timeout: float) -> None:
        while task := await self._client._calls.ask(native, "next"):
            # In a task of its own, a handler that raises `CancelledError` does not end this loop.
            attempt = asyncio.create_task(self._attempt(Job(task)))
            try:
                await asyncio.wait([attempt], timeout=timeout)
            finally:
                attempt.cancel(f"the handler took longer than {timeout} s, or its worker was closed")

    async def _attempt(self, job: Job) -> None:
        try:
            with applying(job.transaction):
                await awaited(self.handler(job), "handler")
                job._complete()
        except (Exception, asyncio.CancelledError) as error:
            job._fail(error)
