"""The client for asyncio. `Client` describes its methods."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, TypeVar, overload

from ._callbacks import Callbacks, in_callback
from ._connection import Connection, Reading, Server, positions_of
from ._decision import Decided, Decision
from ._errors import ApplicationFailed
from ._loop import Calls
from ._native import Object, Transaction
from ._values import (
    NOTHING,
    Data,
    History,
    Lock,
    Position,
    Query,
    Start,
    alternatives,
    beginning,
    micros,
    position_of,
)

T = TypeVar("T")


async def connect_async(
    server: Server = None,
    *,
    callbacks: Callbacks | None = None,
    lazy: bool = False,
    threads: int = 4,
    **settings: object,
) -> "AsyncClient":
    """Connects as `connect` does. The client belongs to the running loop."""
    loop = asyncio.get_running_loop()
    client = AsyncClient(server, callbacks, lazy, threads, settings, loop)
    client._calls = Calls(client._native, loop)
    try:
        await client._ask("connect")
    except BaseException:
        await client.close()
        raise
    return client


class AsyncFeed(Reading):
    """Committed transactions, in the order of each partition. One task reads it; a cancelled wait loses none."""

    def __init__(self, native: Object, client: "AsyncClient") -> None:
        super().__init__(native, client)
        self._calls = client._calls

    def __aiter__(self) -> "AsyncFeed":
        return self

    async def __anext__(self) -> Transaction:
        if not self._ready and not await self._fill():
            raise StopAsyncIteration
        return self._ready.popleft()

    async def next_batch(self) -> list[Transaction] | None:
        """Waits for transactions, and gives all that are ready. `None` says that the feed has ended."""
        return self._take_ready() if self._ready or await self._fill() else None

    async def _fill(self) -> bool:
        # The wait takes nothing: it may be cancelled after its result has come.
        await self._calls.ask(self._native, "ready")
        return self._receive(0)

    async def __aenter__(self) -> "AsyncFeed":
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class AsyncClient(Connection):
    """A client, made by `connect_async`.

    Cancelling a call withdraws it. A transaction that was sent already may be committed all the same, and
    nobody is told: give `timeout` to the call itself, which raises `InDoubt` then.
    """

    _calls: Calls

    def _ask(self, name: str, *arguments: object) -> Awaitable[Any]:
        return self._calls.ask(self._native, name, arguments)

    @overload
    async def submit(
        self,
        partition: int,
        decide: Callable[[Decision], Awaitable[T]],
        *,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> Decided[T]: ...

    @overload
    async def submit(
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
        """Executes a function or coroutine in this task until it is committed and applied, or declines."""
        submitted = self._native.ask("submit", partition, micros(timeout), retries)
        value = None
        errors: list[Exception] = []
        try:
            while (step := await self._calls.ask(submitted, "next"))[0] == "execute":
                decision = Decision(partition, step[2], step[1])
                try:
                    value = decide(decision)
                    if inspect.isawaitable(value):
                        value = await value
                    decision._finish()
                except Exception as error:
                    errors[:] = [error]
                    decision._fail(error)
            return Decided(value, step[1])
        except ApplicationFailed:
            pass
        finally:
            submitted.ask("cancel")
        raise errors.pop()

    async def append(
        self,
        partition: int,
        data: Data,
        *,
        event: str | None = None,
        header: int = 0,
        labels: Mapping[str, str] | None = None,
        write_locks: Iterable[Lock] | None = None,
        read_locks: Iterable[Lock] | None = None,
        append_locks: Iterable[Lock] | None = None,
        unless: Query | None = None,
        at: int | None = None,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> int:
        """Appends one transaction, once, and returns its id."""
        arguments = (
            partition, at, micros(timeout), retries,
            data, header, event, labels.items() if labels else None,
            write_locks, read_locks, append_locks, alternatives(unless),
        )  # fmt: skip
        id: int = await self._calls.ask(self._native, "append", arguments)
        return id

    async def outcome_of(self, attempt: str) -> int | None:
        """What became of `InDoubt.attempt`, for certain: the id of its transaction, or `None`."""
        id: int | None = await self._ask("outcome_of", attempt)
        return id

    async def flush(self) -> None:
        """Waits until all earlier calls are decided, and all that is committed by then is applied."""
        await self._ask("flush")

    async def feed(
        self,
        partition: int | None = None,
        after: Start = NOTHING,
        *,
        query: Query | None = None,
        until_now: bool = False,
        lazy: bool = False,
    ) -> AsyncFeed:
        """Reads a partition, or all of them. `fetch` loads the data of a lazy feed without blocking."""
        start = beginning(partition, after)
        return AsyncFeed(await self._ask("feed", partition, start, until_now, lazy, alternatives(query)), self)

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
        return History(*await self._ask("history", partition, alternatives(query), after, limit, newest_first))

    async def fetch(self, partition: int, id: int) -> Transaction:
        """Loads one committed transaction."""
        transaction: Transaction = (await self._ask("fetch", partition, id))[0]
        return transaction

    async def end_of(self, partition: int) -> int:
        """The mark of a partition's last committed transaction."""
        mark: int = await self._ask("end_of", partition)
        return mark

    async def set_partitions(self, partitions: Iterable[int] | None) -> None:
        """Mounts these partitions from now on; `None`: all of them."""
        await self._ask("set_partitions", partitions)

    async def consumer_positions(self, consumer: str) -> dict[int, Position]:
        """How far the cluster remembers a consumer to be."""
        return positions_of(await self._ask("consumer_positions", consumer))

    async def advance_consumer(self, consumer: str, positions: Mapping[int, int | Position]) -> None:
        """Registers a consumer, or notes how far it is."""
        for partition, place in positions.items():
            await self._ask("advance_consumer", consumer, partition, *position_of(place))

    async def remove_consumer(self, consumer: str) -> None:
        """Keeps nothing for a consumer any more."""
        for partition in await self.consumer_positions(consumer):
            await self._ask("remove_consumer", consumer, partition)

    async def close(self) -> None:
        """Ends the client with its feeds and threads. What was sent ends `InDoubt`: `flush` first."""
        await self._ask("close")
        self._calls.close()
        # Callbacks that are coroutines need the loop to end, and one of them may be closing the client.
        if not in_callback.get():
            await asyncio.to_thread(self._join)

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
