"""Callbacks for SQLAlchemy's asyncio extension.

The driver loop is synchronous. It runs in a greenlet that yields to the event loop whenever it waits, which is how
`AsyncSession` itself works.
"""

import asyncio
import contextlib
import copy
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Unpack

from sqlalchemy import Table
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, AsyncSession
from sqlalchemy.util import await_, greenlet_spawn

from .._execution.callbacks import DatabaseCallbacks
from .._execution.decision import Decision
from .._native import Object, Transaction
from .._sql.application import Application, ByEvent, DatabaseOptions
from .._sql.lease import Applied
from .._sql.read_model import ReadModel
from .._sql.snapshot import RunValidation
from .._support.functions import awaited
from .._support.loop import Calls
from .._values import Position
from ._lease import SESSION_OPTIONS, SessionLease, new_marks
from ._pools import pools_for
from ._runtime import AsyncioRuntime
from ._write_guard import OwnedTable

type Apply = Callable[[Transaction, AsyncSession], Awaitable[object]]


class AsyncDatabase(DatabaseCallbacks):
    """`Database` for an `AsyncEngine` and a client of `connect_async`. The handlers are coroutine functions.

    `sessions` is the application's `async_sessionmaker`.
    """

    def __init__(
        self,
        engine: AsyncEngine,
        apply: Apply | ByEvent[Apply] | ReadModel,
        *,
        apply_together: Callable[[list[Transaction], AsyncSession], Awaitable[object]] | None = None,
        marks: str | Table = "waltz_marks",
        sessions: Callable[..., AsyncSession] | None = None,
        patience: float = 10,
        owned_tables: Iterable[OwnedTable] = (),
        **options: Unpack[DatabaseOptions],
    ) -> None:
        if not isinstance(engine, AsyncEngine):
            raise TypeError(f"`AsyncDatabase` needs an `AsyncEngine`, not {engine!r}; otherwise use `Database`")
        application = Application(apply, apply_together, options, can_await=True)
        self._engine, self._apply, self._sessions = engine, application.apply, sessions or AsyncSession
        self._pools = pools_for(engine.sync_engine)
        self._marks = new_marks(
            AsyncioRuntime,
            engine.sync_engine,
            self._pools,
            self._apply_on,
            application,
            marks,
            patience,
            owned_tables,
        )

    @contextlib.asynccontextmanager
    async def snapshot(self, decision: Decision | None = None) -> AsyncIterator[AsyncSession]:
        """Opens a consistent, read-only snapshot, and reports its mark to `decision` for the conflict check."""
        # If the decision ends first, its task validates the snapshot, perhaps while another task leaves this block.
        turn = asyncio.Lock()

        async def in_turn(work: Callable[..., object], *arguments: object) -> None:
            async with turn:
                await greenlet_spawn(work, *arguments)

        snapshot = self._snapshot(decision, in_turn)
        session = await greenlet_spawn(snapshot.__enter__)
        try:
            yield session
        except BaseException as error:
            await in_turn(snapshot.__exit__, type(error), error, error.__traceback__)
            raise
        await in_turn(snapshot.__exit__, None, None, None)

    async def close(self) -> None:
        """Closes the connections that Waltz has opened in this process. Close the client first."""
        await greenlet_spawn(self._marks.close)
        await greenlet_spawn(self._pools.get().clear)

    async def position(self, partition: int) -> Position:
        return await greenlet_spawn(self._marks.position, partition)

    async def _drive(self, work: Callable[[], None]) -> None:
        await greenlet_spawn(work)

    def _read_stored_mark(self, partition: int) -> Awaitable[int] | None:
        is_in_table = type(self).position is AsyncDatabase.position
        return greenlet_spawn(self._marks.stored_mark, partition) if is_in_table else None

    def _fact(self, request: object) -> object:
        return greenlet_spawn(self._marks.fact, request)

    def _native_marks(self) -> Object:
        return self._marks.for_client(overrides_apply=type(self).apply_some is not AsyncDatabase.apply_some)

    async def _run_trial(self, trial: Object, calls: Calls | None) -> None:
        assert calls is not None
        await greenlet_spawn(self._marks.run_trial, trial, lambda operation: await_(calls.ask(operation, "wait")))

    async def follow(self, partition: int, log: str, former: Position | None) -> None:
        await greenlet_spawn(self._marks.follow, partition, log, former)

    async def apply(self, transaction: Transaction) -> None:
        await self.apply_some([transaction])

    async def apply_some(self, ready: Sequence[Transaction]) -> int:
        return await greenlet_spawn(self._marks.apply_some, ready)

    def _with_own_pool(self) -> AsyncDatabase:
        """A copy whose snapshots don't compete with these for connections."""
        other = copy.copy(self)
        engine = self._engine.sync_engine
        pools = other._pools = pools_for(engine)
        other._marks = self._marks.with_leases(lambda: SessionLease(engine, pools.get(), self._apply_on))
        return other

    def _apply_on(self, transaction: Applied, lease: SessionLease) -> None:
        with self._session(lease) as session:
            await_(self._await_apply(transaction, session))

    async def _await_apply(self, transaction: Applied, session: AsyncSession) -> None:
        applying = self._apply(transaction, session)
        if not inspect.isawaitable(applying):
            # A plain function can't await the session, so its statements would never run.
            raise TypeError("`apply` of an `AsyncDatabase` must be a coroutine function: declare it with `async def`")
        await awaited(applying, "apply")

    @contextlib.contextmanager
    def _snapshot(self, decision: Decision | None, run_validation: RunValidation) -> Iterator[AsyncSession]:
        with self._marks.snapshot(decision, run_validation) as lease, self._session(lease) as session:
            yield session

    @contextlib.contextmanager
    def _session(self, lease: SessionLease) -> Iterator[AsyncSession]:
        session = self._sessions(bind=AsyncConnection(self._engine, lease.connection), **SESSION_OPTIONS)
        with lease.lend(session.sync_session):
            yield session
