"""Runs a client, its workers and its vault during an application's lifespan."""

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterable
from typing import Any, Unpack

from sqlalchemy import Engine
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession
from sqlalchemy.orm import Session

from .._clients.asynchronous import AsyncClient, connect_async
from .._clients.blocking import Client, connect
from .._clients.declarations import Declarations
from .._clients.entities import AsyncEntities, Entities
from .._clients.entity import Entity
from .._clients.progress import RebuildProgress
from .._clients.real_cluster import refuse_real_cluster_in_tests
from .._clients.recurring import Every, Zone
from .._clients.replay import OnProgress, replay, replay_arguments, replay_async
from .._clients.vault import AsyncVault, KeyStore, Vault
from .._clients.workers import Handler, WorkerOptions
from .._errors import Closed
from .._execution.decision import Decided, Decision
from .._execution.jobs import Job
from .._sql.keys import PooledKeyStore
from .._support.functions import awaited, finished, resolved, run_blocking
from ._async import AsyncDatabase
from ._pools import pools_for
from ._sync import Database


class _Service[C: (Client, AsyncClient)]:
    def __init__(
        self, engine: Engine | AsyncEngine, keys: Engine | KeyStore | None, workers: Iterable[str] | None, settings: Any
    ) -> None:
        self.settings: dict[str, Any] = settings
        """The arguments of `waltz.connect`. Before the start, a test can set `{"server": cluster}`."""
        self.keys = _key_store(keys, engine)
        """The vault's key store. A test can replace it with a `MemoryKeyStore` before the start."""
        self._names = workers if workers is None or isinstance(workers, str) else list(workers)
        self._declarations = Declarations(["job", "session"], can_await=isinstance(engine, AsyncEngine))
        self._client: C | None = None
        self._handles: dict[Hashable, Any] = {}

    def worker[H: Callable[..., object]](
        self, name: str, *, snapshot: bool = True, **options: Unpack[WorkerOptions]
    ) -> Callable[[H], H]:
        """Declares the decorated function as a worker's handler, and returns it unchanged.

        The handler gets the job and the session of a snapshot, or with `snapshot=False` only the job.
        """
        return self._declarations.worker(name, snapshot, options)

    def recur(self, name: str, every: Every, *, partition: int = 0, zone: Zone = None, make_up: bool = True) -> None:
        """Declares a schedule, which starts with the workers. `Client.recur` describes the arguments."""
        self._declarations.recur(name, every, partition, zone, make_up)

    def _connected(self) -> C:
        if self._client is None:
            raise Closed("the Waltz service is not running: pass its `lifespan` to the application, or use `with`")
        return self._client

    def _handle[E: Entity](
        self, client: C, type: type[E], partitions: int, capacity: int | None, snapshots: bool | int | None
    ) -> Any:
        # `True` equals the version 1. The client is in the key, because a call may race with a restart.
        key: tuple[object, ...] = client, type, partitions, capacity, snapshots, snapshots is True
        return self._handles.get(key) or self._handles.setdefault(
            key, client.entities(type, partitions, capacity=capacity, snapshots=snapshots)
        )

    def _required_keys(self) -> KeyStore:
        if self.keys is None:
            raise ValueError("the vault needs a key store: create the service with `keys`")
        return self.keys

    def _check_start(self) -> None:
        if self._client is not None:
            raise RuntimeError("the Waltz service is running already; start it once in each process, after the fork")
        remedy = 'set `service.settings = {"server": cluster}`, with a `TestCluster`'
        refuse_real_cluster_in_tests(self.settings, remedy)

    def _settings_for_vault(self) -> dict[str, Any]:
        """During a replay, `apply` may need the vault. Its client mounts nothing, so it neither appends nor applies."""
        return replay_arguments(self.settings) | {"partitions": []}

    def _finish(self) -> None:
        self._client = None
        self._handles.clear()
        self._declarations.are_running = False
        if isinstance(self.keys, PooledKeyStore):
            self.keys.close()


class Service(_Service[Client]):
    """Starts and stops the client of a `Database`, with the declared workers and a vault. The constructor does no I/O.

    `keys` is the `Engine` of the vault's database, or a `KeyStore`. `workers` names the workers and schedules that this
    process runs, by default all. `settings` are the arguments of `waltz.connect`.

    Pass `lifespan` to an ASGI application. Elsewhere use `with service:`, or `start` and `close`.
    """

    def __init__(
        self,
        database: Database,
        *,
        keys: Engine | KeyStore | None = None,
        workers: Iterable[str] | None = None,
        **settings: object,
    ) -> None:
        if not isinstance(database, Database):
            raise TypeError(f"`Service` needs a `waltz.sqlalchemy.Database`, not {database!r}; see `AsyncService`")
        super().__init__(database._engine, keys, workers, settings)
        self.database = database
        self._opened = contextlib.ExitStack()
        # `apply` can ask for the client before `connect` has returned it.
        self._connecting = threading.RLock()

    @property
    def client(self) -> Client:
        """Raises `Closed` unless the service is running."""
        with self._connecting:
            return self._connected()

    @property
    def vault(self) -> Vault:
        """Decisions, handlers and `apply` may all use it."""
        return Vault(self.client, self._required_keys())

    def entities[E: Entity](
        self, type: type[E], partitions: int, *, capacity: int | None = None, snapshots: bool | int | None = None
    ) -> Entities[E]:
        """Like `Client.entities`, but returns the same handle for the same arguments while the service runs."""
        handle: Entities[E] = self._handle(self.client, type, partitions, capacity, snapshots)
        return handle

    def submit[T](
        self,
        partition: int,
        decide: Callable[[Decision, Session], T],
        *,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> Decided[T]:
        """Like `Client.submit`, but `decide` also gets the session of a snapshot."""
        return self.client.submit(partition, self._deciding(decide), timeout=timeout, retries=retries)

    def _deciding[T](self, decide: Callable[[Decision, Session], T]) -> Callable[[Decision], T]:
        def decide_in_snapshot(decision: Decision) -> T:
            with self.database.snapshot(decision) as session:
                return decide(decision, session)

        return decide_in_snapshot

    def start(self) -> None:
        """Connects, and starts the workers. If that fails, nothing stays open."""
        self._check_start()
        with contextlib.ExitStack() as opened:
            opened.callback(self._finish)
            opened.callback(self.database.close)
            pools = opened.enter_context(contextlib.ExitStack())
            with self._connecting:
                client = self._client = opened.enter_context(connect(callbacks=self.database, **self.settings))
            run_blocking(
                self._declarations.start(client, self._names, lambda one: self._in_snapshot(one, pools), self._deciding)
            )
            self._opened = opened.pop_all()

    def close(self) -> None:
        """Waits at most `close_timeout` for running jobs, then closes the client and Waltz's connections."""
        self._opened.close()

    def replay(self, *, adopt: bool = False, progress: OnProgress = print) -> RebuildProgress:
        """Fills the new database of a service that is not running, as `waltz.replay` does. It starts no workers."""
        self._check_start()
        with contextlib.ExitStack() as opened:
            opened.callback(self._finish)
            opened.callback(self.database.close)
            self._client = opened.enter_context(connect(**self._settings_for_vault()))
            return replay(self.database, adopt=adopt, progress=progress, **replay_arguments(self.settings))

    def __enter__(self) -> Service:
        self.start()
        return self

    def __exit__(self, *exception: Any) -> None:
        self._opened.__exit__(*exception)

    @contextlib.asynccontextmanager
    async def lifespan(self, _app: object = None) -> AsyncIterator[None]:
        """Runs the service, as in `FastAPI(lifespan=service.lifespan)`. Starting and closing don't block the loop."""
        await asyncio.to_thread(self.start)
        try:
            yield
        finally:
            await asyncio.to_thread(self.close)

    def _in_snapshot(self, handler: Callable[..., object], pools: contextlib.ExitStack) -> Handler:
        # Handlers keep their snapshots while they call other systems, and must not make decisions wait.
        database = pools.enter_context(contextlib.closing(self.database._with_own_pool()))

        def handle(job: Job) -> None:
            with database.snapshot(job) as session:
                finished(handler(job, session), "handler")

        return handle


class AsyncService(_Service[AsyncClient]):
    """`Service` for an `AsyncDatabase`. Handlers and decisions run in the event loop. `keys` is still synchronous.

    Pass `lifespan` to an ASGI application. Elsewhere use `async with service.lifespan():`.
    """

    def __init__(
        self,
        database: AsyncDatabase,
        *,
        keys: Engine | KeyStore | None = None,
        workers: Iterable[str] | None = None,
        **settings: object,
    ) -> None:
        if not isinstance(database, AsyncDatabase):
            raise TypeError(f"`AsyncService` needs an `AsyncDatabase`, not {database!r}; see `Service`")
        super().__init__(database._engine, keys, workers, settings)
        self.database = database

    @property
    def client(self) -> AsyncClient:
        """Raises `Closed` unless the service is running."""
        return self._connected()

    @property
    def vault(self) -> AsyncVault:
        """Decisions, handlers and `apply` may all use it."""
        return AsyncVault(self.client, self._required_keys())

    def entities[E: Entity](
        self, type: type[E], partitions: int, *, capacity: int | None = None, snapshots: bool | int | None = None
    ) -> AsyncEntities[E]:
        """Like `Client.entities`, but returns the same handle for the same arguments while the service runs."""
        handle: AsyncEntities[E] = self._handle(self.client, type, partitions, capacity, snapshots)
        return handle

    async def submit[T](
        self,
        partition: int,
        decide: Callable[[Decision, AsyncSession], Awaitable[T]],
        *,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> Decided[T]:
        """Like `AsyncClient.submit`, but `decide` also gets the session of a snapshot."""
        return await self.client.submit(partition, self._deciding(decide), timeout=timeout, retries=retries)

    def _deciding[T](
        self, decide: Callable[[Decision, AsyncSession], Awaitable[T]]
    ) -> Callable[[Decision], Awaitable[T]]:
        async def decide_in_snapshot(decision: Decision) -> T:
            async with self.database.snapshot(decision) as session:
                value: T = await resolved(decide(decision, session))
                return value

        return decide_in_snapshot

    @contextlib.asynccontextmanager
    async def lifespan(self, _app: object = None) -> AsyncIterator[None]:
        """Runs the service. The end waits at most `close_timeout` for running jobs, and closes Waltz's connections."""
        self._check_start()
        async with contextlib.AsyncExitStack() as opened:
            opened.callback(self._finish)
            opened.push_async_callback(self.database.close)
            pools = await opened.enter_async_context(contextlib.AsyncExitStack())
            client = self._client = await connect_async(callbacks=self.database, **self.settings)
            await opened.enter_async_context(client)
            await self._declarations.start(
                client, self._names, lambda one: self._in_snapshot(one, pools), self._deciding
            )
            yield

    async def replay(self, *, adopt: bool = False, progress: OnProgress = print) -> RebuildProgress:
        """See `Service.replay`."""
        self._check_start()
        async with contextlib.AsyncExitStack() as opened:
            opened.callback(self._finish)
            opened.push_async_callback(self.database.close)
            self._client = await opened.enter_async_context(await connect_async(**self._settings_for_vault()))
            return await replay_async(self.database, adopt=adopt, progress=progress, **replay_arguments(self.settings))

    def _in_snapshot(self, handler: Callable[..., object], pools: contextlib.AsyncExitStack) -> Handler:
        database = self.database._with_own_pool()
        pools.push_async_callback(database.close)

        async def handle(job: Job) -> None:
            async with database.snapshot(job) as session:
                await awaited(handler(job, session), "handler")

        return handle


def _key_store(keys: Engine | KeyStore | None, rows: Engine | AsyncEngine) -> KeyStore | None:
    if isinstance(keys, AsyncEngine | str) or (isinstance(keys, Engine) and keys.dialect.is_async):
        raise TypeError(f"`keys` has to be a synchronous `Engine` or a `KeyStore`, not {type(keys).__name__}")
    if not isinstance(keys, Engine):
        return keys
    if keys.dialect.name == rows.dialect.name == "sqlite" and keys.url.database == rows.url.database:
        raise ValueError(
            "`keys` needs an SQLite file of its own, because `apply` locks its file while it waits for a key"
        )
    # Requests that wait for `apply` may hold all connections of the engine's own pool.
    pools = pools_for(keys)
    return PooledKeyStore(lambda: pools.get().get(for_snapshot=False).connect(), lambda: pools.get().clear())
