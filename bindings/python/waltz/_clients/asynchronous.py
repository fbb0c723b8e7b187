"""The asyncio client. Its methods mirror those of `Client`, which documents them in full."""

import asyncio
import inspect
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Any, Unpack, overload

from .._errors import ApplicationFailed, WaltzError
from .._execution.callbacks import Callbacks, in_callback, logger
from .._execution.caller import before_append
from .._execution.closing import Deadline
from .._execution.decision import Decided, Decision, Submission, decided, is_lazy_value
from .._execution.draft import AppendedOnce, Draft, alone
from .._execution.jobs import FailedJob, JobFailures, failed_jobs
from .._native import Object, Transaction
from .._sql.checks import Checks
from .._support.functions import refuse_generator, resolved
from .._support.tracing import deciding, label_pairs
from .._values import (
    NOTHING,
    Data,
    History,
    Lock,
    Position,
    Query,
    Start,
    alternatives,
    beginning,
    checked_mark,
    micros,
    position_of,
)
from .connection import Reading, Server, positions_of
from .entities import AsyncEntities
from .entity import Entity
from .entity_decisions import AsyncEntityDecisions
from .imports import ImportProgress, OnProgress, Row, import_options, run_import_async
from .recurring import AsyncScheduleWorker, Every, Schedule, Zone
from .workers import AsyncWorker, Handler, WorkerOptions


async def connect_async(
    server: Server = None,
    *,
    callbacks: Callbacks | None = None,
    lazy: bool = False,
    threads: int = 4,
    close_timeout: float = 30,
    checks: Checks | bool | None = None,
    **settings: object,
) -> AsyncClient:
    """Like `connect`, but returns an `AsyncClient`, which can only be used in the running event loop."""
    loop = asyncio.get_running_loop()
    client = AsyncClient(server, callbacks, lazy, threads, close_timeout, settings, loop, checks)
    try:
        await client._ask("connect", client._marks)
    except BaseException:
        client._recording = None
        await client.close()
        raise
    return client


class AsyncFeed(Reading):
    """A subscription to committed transactions, ordered within each partition.

    Only one task may read a feed. Cancelling a read loses no transactions.
    """

    def __init__(self, native: Object, client: AsyncClient) -> None:
        super().__init__(native, client)
        self._calls = client._calls

    def __aiter__(self) -> AsyncFeed:
        return self

    async def __anext__(self) -> Transaction:
        if not self._ready and not await self._fill():
            raise StopAsyncIteration
        return self._ready.popleft()

    async def next_batch(self) -> list[Transaction] | None:
        """Waits for transactions and returns all that are ready, or `None` once the feed has ended."""
        return self._take_ready() if self._ready or await self._fill() else None

    async def _fill(self) -> bool:
        # The wait takes nothing: it may be cancelled after its result has come.
        await self._calls.ask(self._native, "ready")
        return self._receive(0)

    async def __aenter__(self) -> AsyncFeed:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class AsyncClient(AsyncEntityDecisions):
    """An asyncio client, created by `connect_async`.

    If you cancel a call, a transaction that was already sent may still commit, and the outcome is not reported. Pass
    `timeout` instead: the call then raises `InDoubt`, which `outcome_of` can resolve.
    """

    def _ask(self, name: str, *arguments: object) -> Awaitable[Any]:
        return self._calls.ask(self._native, name, arguments)

    @overload
    async def submit[T](
        self,
        partition: int,
        decide: Callable[[Decision], Awaitable[T]],
        *,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> Decided[T]: ...

    @overload
    async def submit[T](
        self,
        partition: int,
        decide: Callable[[Decision], T],
        *,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> Decided[T]: ...

    async def submit(
        self,
        partition: int,
        decide: Callable[[Decision], Any],
        *,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> Decided[Any]:
        """Executes a function or coroutine in this task until its transaction is committed, or it declines.

        A coroutine that is still running after the `timeout` is cancelled, and `TimedOut` is raised.
        """
        return await self._submit(self._native, partition, decide, timeout, retries)

    async def _submit(
        self,
        target: Object,
        partition: int,
        decide: Callable[[Decision], Any],
        timeout: float | None,
        retries: int | None,
    ) -> Decided[Any]:
        self._calls.check_loop()
        is_final = target is not self._native
        submission = Submission(target, self._deadlocks, self._closer, partition, timeout, retries, is_final)
        try:
            if self._recording is not None and target is self._native:
                self._recording.record(submission.native, decide, asyncio.get_running_loop())
            while (step := await self._calls.ask(submission.native, "next"))[0] == "execute":
                decision = submission.begin_execution(step)
                try:
                    with deciding():
                        async with decision._caller:
                            value = decide(decision)
                            if inspect.isawaitable(value):
                                value = await _until_deadline(value, submission)
                    if not is_lazy_value(value, decision):
                        refuse_generator(value, "decide")
                except Exception as error:
                    submission.error = error
                submission.finish(decision)
            return decided(value, step)
        except ApplicationFailed:
            pass
        finally:
            submission.close()
        raise submission.take_error(self._native)

    async def append(
        self,
        partition: int,
        data: Data | Draft,
        *,
        event: str | None = None,
        header: int = 0,
        labels: Mapping[str, str] | None = None,
        write_locks: Iterable[Lock] | None = None,
        read_locks: Iterable[Lock] | None = None,
        append_locks: Iterable[Lock] | None = None,
        tags: Iterable[Lock] | None = None,
        unless: Query | None = None,
        at: int | None = None,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> int:
        """Appends one transaction and returns its id. `Client.append` describes the arguments."""
        if isinstance(data, Draft):
            group = alone(data, header, event, labels, write_locks, read_locks, append_locks, tags)
            return await self.append_group(partition, group, unless=unless, at=at, timeout=timeout, retries=retries)
        before_append()
        # This is the hot path, so absent arguments skip their function calls.
        if self._deadlocks.callbacks:
            self._deadlocks.before_applied(partition)
        arguments = (
            partition, None if at is None else checked_mark(at), None if timeout is None else micros(timeout), retries,
            data, header, event, label_pairs(labels),
            write_locks, read_locks, append_locks, None if unless is None else alternatives(unless), tags,
        )  # fmt: skip
        id: int = await self._calls.ask(self._native, "append", arguments)
        return id

    async def append_group(
        self,
        partition: int,
        drafts: Iterable[Draft],
        *,
        unless: Query | None = None,
        at: int | None = None,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> int:
        """Appends all `drafts` with consecutive ids, or none of them. Returns the id of the last one."""
        before_append()
        id: int = await self._ask("append", *self._group_arguments(partition, drafts, unless, at, timeout, retries))
        return id

    async def append_once(
        self,
        partition: int,
        request: str,
        drafts: Draft | Iterable[Draft],
        *,
        unless: Query | None = None,
        at: int | None = None,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> AppendedOnce:
        """Appends a transaction or group at most once per `request` name, like `Client.append_once`."""
        arguments = self._group_arguments(partition, drafts, unless, at, timeout, retries)
        id, repeated = await self._ask("append_once", request, *arguments)
        return AppendedOnce(id, bool(repeated))

    async def find_request(self, partition: int, request: str) -> int | None:
        """Returns the id of a named request, or `None` if it is not committed, like `Client.find_request`."""
        id: int | None = await self._ask("find_request", request, partition)
        return id

    async def import_rows(
        self,
        id: str,
        rows: Iterable[Row] | AsyncIterable[Row],
        *,
        jobs: bool = False,
        since: Mapping[int, int] | None = None,
        strict: bool = True,
        progress: OnProgress = None,
    ) -> ImportProgress:
        """Imports existing data in bulk, like `Client.import_rows`. `progress` is a plain function."""
        self._before_import()
        options = import_options(id, jobs, since, strict)
        return await run_import_async(self._calls, self._native, options, rows, progress)

    async def outcome_of(self, attempt: str) -> int | None:
        """Resolves an `InDoubt.attempt`: returns the transaction id, or `None` if it definitely did not commit."""
        id: int | None = await self._ask("outcome_of", attempt)
        return id

    async def flush(self) -> None:
        """Waits until all earlier calls have an outcome, and every transaction committed by then is applied."""
        self._deadlocks.before_flush()
        await self._ask("flush")

    async def wait_applied(self, partition: int, id: int | None, *, timeout: float | None = None) -> None:
        """Waits until this client has applied a transaction that any client appended (read-your-writes)."""
        await self._ask("wait_until_applied", *self._wait_applied_arguments(partition, id, timeout))

    async def feed(
        self,
        partition: int | None = None,
        after: Start = NOTHING,
        *,
        query: Query | None = None,
        until_now: bool = False,
        lazy: bool = False,
    ) -> AsyncFeed:
        """Opens a feed like `Client.feed`. With `lazy`, load data through `fetch`: `data` would block the loop."""
        start = beginning(partition, after)
        arguments = partition, start, bool(until_now), bool(lazy), alternatives(query)
        return AsyncFeed(await self._ask("feed", *arguments), self)

    async def history(
        self,
        partition: int,
        query: Query,
        *,
        after: int = NOTHING,
        limit: int | None = None,
        newest_first: bool = False,
    ) -> History:
        """Looks up the transactions that match a query."""
        arguments = partition, alternatives(query), checked_mark(after), limit, bool(newest_first)
        return History(*await self._ask("history", *arguments))

    async def fetch(self, partition: int, id: int) -> Transaction:
        """Loads one committed transaction."""
        transaction: Transaction = (await self._ask("fetch", partition, id))[0]
        return transaction

    async def end_of(self, partition: int) -> int:
        """Returns the id of a partition's last committed transaction, or -1 if there is none."""
        mark: int = await self._ask("end_of", partition)
        return mark

    def entities[E: Entity](
        self, type: type[E], partitions: int, *, capacity: int | None = None, snapshots: bool | int | None = None
    ) -> AsyncEntities[E]:
        """Returns a handle to the entities of one type. `Client.entities` describes the arguments."""
        return AsyncEntities(self, type, partitions, capacity, snapshots)

    def worker(self, name: str, **options: Unpack[WorkerOptions]) -> Callable[[Handler], AsyncWorker]:
        """Like `Client.worker`. The handler runs in this event loop, and is cancelled at its timeout."""
        return partial(AsyncWorker, self, name, options)

    async def recur(
        self, name: str, every: Every, *, partition: int = 0, zone: Zone = None, make_up: bool = True
    ) -> AsyncWorker:
        """Like `Client.recur`."""
        return await AsyncScheduleWorker(self, Schedule(name, every, partition, zone, make_up))

    async def wait_for_jobs(self, *, timeout: float | None = None, failures: JobFailures = "raise") -> list[FailedJob]:
        """Like `Client.wait_for_jobs`."""
        self._deadlocks.before_flush()
        return failed_jobs(await self._ask("wait_for_jobs", micros(timeout), failures))

    async def set_partitions(self, partitions: Iterable[int] | None) -> None:
        """Mounts these partitions and unmounts all others. `None` mounts all partitions."""
        await self._ask("set_partitions", partitions)

    async def consumer_positions(self, consumer: str) -> dict[int, Position]:
        """Returns the positions that the cluster stores for a consumer. Pass them to `feed` as `after` to resume."""
        return positions_of(await self._ask("consumer_positions", consumer))

    async def advance_consumer(self, consumer: str, positions: Mapping[int, int | Position]) -> None:
        """Stores a consumer's positions in the cluster, and registers the consumer if it is new."""
        for partition, place in positions.items():
            await self._ask("advance_consumer", consumer, partition, *position_of(place))

    async def remove_consumer(self, consumer: str) -> None:
        """Unregisters a consumer, so that it no longer holds back retention."""
        for partition in await self.consumer_positions(consumer):
            await self._ask("remove_consumer", consumer, partition)

    async def close(self) -> None:
        """Stops all workers, waits at most `close_timeout` for their jobs, then stops the client and its feeds.

        Calls that were sent but not answered raise `InDoubt`, so `flush` first. This method may be called from any
        event loop, but waits for jobs only in the client's own. In a forked child it does nothing.
        """
        try:
            await self._finish_jobs(Deadline(self._closer.timeout))
            await self._run_checks()
        finally:
            await self._close_now()

    async def _run_checks(self) -> None:
        if (recording := self._take_checks()) and not in_callback.get():
            if recording.by_default and not self._calls.is_in_loop():
                return
            self._calls.check_loop()
            if self._entity_checks or self._checked_database is None:
                await asyncio.to_thread(self._check_entities, recording)
            if self._checked_database is not None:
                await self._checked_database._drive(partial(self._check_database, recording))

    async def _close_now(self) -> None:
        self._recording = None
        if self._native.inherited:
            return
        if self._calls.is_in_loop():
            for worker in list(self._async_workers):
                worker._give_up()
            await self._ask("close")
            for worker in list(self._async_workers):
                worker._cancel()
        self._closer.close(0)
        self._calls.close()
        # Callbacks that are coroutines need the loop to end, and one of them may be closing the client.
        if not in_callback.get():
            await asyncio.to_thread(self._threads.join)

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, kind: object = None, error: BaseException | None = None, trace: object = None) -> None:
        """Closes the client. Unless the task is cancelled, it first lets jobs and other tasks' appends finish."""
        try:
            if not isinstance(error, asyncio.CancelledError | KeyboardInterrupt | GeneratorExit):
                deadline = Deadline(self._closer.timeout)
                await self._finish_jobs(deadline)
                await self._finish_appends(deadline)
            if error is None:
                await self._run_checks()
        finally:
            await self._close_now()

    async def _finish_jobs(self, deadline: Deadline) -> None:
        if self._native.inherited or not self._calls.is_in_loop() or in_callback.get():
            return
        workers = list(self._async_workers)
        for worker in workers:
            worker._stop()
        for worker in workers:
            await worker._drain(deadline.left())

    async def _finish_appends(self, deadline: Deadline) -> None:
        # Tasks that were created but have not started yet begin their calls now.
        await asyncio.sleep(0)
        if not (self._closer.is_open() and self._calls.is_in_loop() and self.pending) or in_callback.get():
            return
        try:
            async with asyncio.timeout(deadline.left()):
                await self.flush()
        except (TimeoutError, WaltzError) as error:
            if self.pending:
                logger.error("closing with %d unfinished appends and decisions, after %r", self.pending, error)


async def _until_deadline(deciding: Awaitable[Any], submission: Submission) -> Any:
    """Awaits a decision in the current task, and cancels it at the deadline."""
    seconds = submission.seconds_left()
    if seconds is None:
        return await resolved(deciding)
    timeout = asyncio.timeout(seconds)
    try:
        async with timeout:
            return await resolved(deciding)
    finally:
        # `Submission.finish` then raises `TimedOut`, even if the decision has swallowed its cancellation.
        if timeout.expired():
            submission.expire()
