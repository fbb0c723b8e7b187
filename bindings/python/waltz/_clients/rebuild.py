"""Builds a second copy of a read model while the first one serves."""

import asyncio
import inspect
from collections.abc import Iterable

from .._execution.callbacks import Callbacks, DatabaseCallbacks
from .._native import Object
from .._sql.comparison import Comparison, compare
from .asynchronous import AsyncClient
from .blocking import Client
from .connection import Server
from .progress import RebuildProgress, progress_of


def rebuild(
    name: str,
    callbacks: Callbacks,
    server: Server = None,
    *,
    adopt: bool = False,
    lazy: bool = False,
    threads: int = 4,
    **settings: object,
) -> Rebuild:
    """Starts applying the log to a copy, whose `callbacks` must have their own tables and their own marks.

    Use the same `name` in each run for this copy, and for no other copy. Before anything is read, the consumer
    `rebuild.NAME` holds back retention. It stays until you remove it, so a rebuild can be killed and started again.

    A rebuild raises `Refused` if its marks belong to another copy, such as the serving one. `adopt` accepts
    them, for a restored backup or for the old copy after a switch. `connect` describes the other arguments.
    """
    client = Client(server, callbacks, lazy, threads, 0, settings, None)
    try:
        return Rebuild(client, callbacks, *client._native.ask("rebuild", name, bool(adopt), client._marks))
    except BaseException:
        client.close()
        raise


async def rebuild_async(
    name: str,
    callbacks: Callbacks,
    server: Server = None,
    *,
    adopt: bool = False,
    lazy: bool = False,
    threads: int = 4,
    **settings: object,
) -> AsyncRebuild:
    """Like `rebuild`, for callbacks that run in this event loop."""
    loop = asyncio.get_running_loop()
    client = AsyncClient(server, callbacks, lazy, threads, 0, settings, loop)
    try:
        return AsyncRebuild(client, callbacks, *await client._ask("rebuild", name, bool(adopt), client._marks))
    except BaseException:
        await client.close()
        raise


def _databases(serving: Callbacks, copy: Callbacks) -> tuple[DatabaseCallbacks, DatabaseCallbacks]:
    if not (isinstance(serving, DatabaseCallbacks) and isinstance(copy, DatabaseCallbacks)):
        raise TypeError(f"only two `Database` objects can be compared, not {serving!r} and {copy!r}")
    if inspect.iscoroutinefunction(serving.position) != inspect.iscoroutinefunction(copy.position):
        raise TypeError("an `AsyncDatabase` can be compared only with another `AsyncDatabase`")
    return serving, copy


class Rebuild:
    """Keeps a copy current until it is closed. It has a client of its own, which only applies.

    Iterating yields a report about once a second, without end, and moves the hold up to what the copy has applied. It
    raises `Trimmed` or `OtherLog` if the copy can never catch up.
    """

    def __init__(self, client: Client, copy: Callbacks, reports: Object, consumer: str) -> None:
        self._client = client
        self._copy = copy
        self._reports = reports
        self.consumer = consumer
        """The consumer that holds back retention. Pass it to `Client.remove_consumer` after the last run."""

    def __iter__(self) -> Rebuild:
        return self

    def __next__(self) -> RebuildProgress:
        return progress_of(self._reports.ask("next"))

    def compare(
        self, serving: Callbacks, *, tables: Iterable[str] = (), ignore: Iterable[str] = (), timeout: float = 60
    ) -> Comparison:
        """Compares the copy with the `serving` database at equal marks, in bounded memory. Let it catch up first.

        `tables` names the tables, as "orders", or as "orders=orders_v2" if the copy has another name. The default is
        all but those of Waltz and of migration tools. `ignore` leaves out tables, and columns such as "orders.seen_at".

        The copy is held back until the marks are equal, and `TimedOut` is raised after `timeout` seconds. The serving
        database is only read, in one snapshot, so `serving` needs no client.
        """
        original, copy = _databases(serving, self._copy)
        return compare(original._marks, copy._marks, tables, ignore, float(timeout))

    def close(self) -> None:
        """Stops applying. The hold stays, so that a later run can continue."""
        self._client.close()

    def __enter__(self) -> Rebuild:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncRebuild:
    """Like `Rebuild`, with `async for` and `async with`."""

    def __init__(self, client: AsyncClient, copy: Callbacks, reports: Object, consumer: str) -> None:
        self._client = client
        self._copy = copy
        self._reports = reports
        self.consumer = consumer

    def __aiter__(self) -> AsyncRebuild:
        return self

    async def __anext__(self) -> RebuildProgress:
        return progress_of(await self._client._calls.ask(self._reports, "next"))

    async def compare(
        self, serving: Callbacks, *, tables: Iterable[str] = (), ignore: Iterable[str] = (), timeout: float = 60
    ) -> Comparison:
        """See `Rebuild.compare`."""
        original, copy = _databases(serving, self._copy)
        results: list[Comparison] = []
        await copy._drive(lambda: results.append(compare(original._marks, copy._marks, tables, ignore, float(timeout))))
        return results[0]

    async def close(self) -> None:
        """Stops applying. The hold stays, so that a later run can continue."""
        await self._client.close()

    async def __aenter__(self) -> AsyncRebuild:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
