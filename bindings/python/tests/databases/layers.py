"""One interface for all database layers and drivers. Tests write their decisions as coroutines for all of them."""

import asyncio
import contextlib
import functools
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent.futures import Future
from typing import Any
from unittest import mock

import django
import django.conf
import django.core.management
import django.db
import psycopg2
import pymysql
import sqlalchemy
from sqlalchemy.ext.asyncio import create_async_engine

import waltz
import waltz.django
import waltz.sqlalchemy
from waltz._support.functions import resolved, run_blocking

pymysql.install_as_MySQLdb()
_ALIASES = {alias: {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"} for alias in ("default", "other")}
django.conf.settings.configure(DATABASES=_ALIASES, INSTALLED_APPS=["waltz.django"])
django.setup()

POSTGRES = [(name, "postgres") for name in ("dbapi", "psycopg2", "sqlalchemy", "django", "async", "asyncpg")]
MARIADB = [(name, "mariadb") for name in ("dbapi", "sqlalchemy", "django", "async")]
SQLITE = [(name, "sqlite") for name in ("dbapi", "sqlalchemy", "django", "async")]

UNTRIED: dict[str, Any] = {"events": ["*", waltz.ERASED], "trials": False}
"""The options of a database in tests that are about neither events nor trials."""
UNCONTENDED = [waltz.Lock("nothing", 0)]
"""Read locks for a decision that has to name one, and must never conflict."""

Query = Callable[[str], Awaitable[list[tuple[Any, ...]]]]


def configure_django(store: Any) -> None:
    """Points the alias "default" at the store, and migrates it."""
    place = {"ENGINE": "django.db.backends.sqlite3", "NAME": store.name, "OPTIONS": {}}
    if store.kind != "sqlite":
        place |= {"USER": store.url.username, "HOST": store.url.hostname, "PORT": store.url.port}
        place["ENGINE"] = "django.db.backends.mysql"
    if store.kind == "postgres":
        place |= {"ENGINE": "django.db.backends.postgresql", "NAME": store.url.path[1:]}
        place["OPTIONS"] = {"options": f"-c search_path={store.name}", "application_name": store.name}
    django.db.connections.settings["default"].update(place)
    django.db.connections["default"] = django.db.connections.create_connection("default")
    django.core.management.call_command("migrate", verbosity=0)


def owning_in_django(*tables: str) -> contextlib.AbstractContextManager[object]:
    """Stands in for `OWNED_MODELS`, for tables that no installed app has. The test itself can still write them."""
    return mock.patch("waltz.django._database.required_owned_tables", lambda: tables)


class Layer:
    """A database and its client. `apply` executes the data of each transaction with the event "sql".

    With the option `applies`, it does so for these events instead, and the database has its default settings.
    """

    def __init__(
        self, name: str, store: Any, cluster: Any, at_end: contextlib.ExitStack, partitions: int = 1, **options: Any
    ) -> None:
        self._name, checks = name, options.pop("checks", False)
        self._loop = at_end.enter_context(_running_loop()) if name.startswith("async") else None
        functions = dict.fromkeys(options.pop("applies", ()), self._adapted(self._execute))
        self.database = self._open(store, functions or self._adapted(self._apply), options)
        at_end.callback(django.db.connections.close_all)
        at_end.callback(self.call, self.database.close)
        connect = waltz.connect_async if self._loop else waltz.connect
        self.client = self.call(connect, cluster, callbacks=self.database, partitions=range(partitions), checks=checks)
        at_end.callback(self.call, self.client.close)
        self.call(self.client.flush)

    def call(self, function: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
        """Calls a function, in the event loop if there is one, and waits for its result."""

        async def call() -> Any:
            return await resolved(function(*arguments, **named))

        return asyncio.run_coroutine_threadsafe(call(), self._loop).result(60) if self._loop else run_blocking(call())

    def submit(self, decide: Callable[..., Any], partition: int = 0, **options: Any) -> Any:
        return self.call(self.client.submit, partition, self._adapted(decide), **options)

    async def blocking(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Calls a blocking function from a decision, without holding up the event loop."""
        return await asyncio.to_thread(function, *arguments) if self._loop else function(*arguments)

    def start_worker(self, handle: Callable[..., Any], **options: Any) -> None:
        self.call(self.client.worker("worker", **options), self._adapted(handle))

    @contextlib.asynccontextmanager
    async def snapshot(self, decision: waltz.Decision | None = None) -> AsyncIterator[Query]:
        if self._loop:
            async with self.database.snapshot(decision) as session:
                yield functools.partial(self._query, session)
        else:
            with self.database.snapshot(decision) as session:
                yield functools.partial(self._query, session)

    def _adapted(self, function: Callable[..., Any]) -> Callable[..., Any]:
        return function if self._loop else lambda *arguments: run_blocking(function(*arguments))

    async def _apply(self, transaction: waltz.Transaction, session: Any = None) -> None:
        if transaction.event == "sql":
            await self._execute(transaction, session)

    async def _execute(self, transaction: waltz.Transaction, session: Any = None) -> None:
        await self._query(session, transaction.data.decode())

    async def _query(self, session: Any, sql: str) -> list[tuple[Any, ...]]:
        if session is None:
            result = django.db.connection.cursor()
            result.execute(sql)
        else:
            result = await resolved(session.execute(sql if type(session) is waltz.Statements else sqlalchemy.text(sql)))
        return [tuple(row) for row in result.fetchall()] if sql.startswith("SELECT") else []

    def _open(self, store: Any, apply: Any, options: dict[str, Any]) -> Any:
        is_postgres = store.kind == "postgres"
        options = options if isinstance(apply, dict) else UNTRIED | options
        if self._name not in ("dbapi", "psycopg2"):
            options.setdefault("owned_tables", store.tables() or ["unused"])
        match self._name:
            case "dbapi":
                return waltz.Database(store.connect, apply, **options)
            case "psycopg2":
                return waltz.Database(lambda: psycopg2.connect(store.conninfo), apply, **options)
            case "django":
                configure_django(store)
                with owning_in_django(*options.pop("owned_tables")):
                    return waltz.django.Database(apply, **options)
            case "sqlalchemy" if store.kind == "sqlite":
                return waltz.sqlalchemy.Database(sqlalchemy.create_engine(f"sqlite:///{store.name}"), apply, **options)
            case "async" if store.kind == "sqlite":
                engine = create_async_engine(f"sqlite+aiosqlite:///{store.name}")
                return waltz.sqlalchemy.AsyncDatabase(engine, apply, **options)
            case "sqlalchemy":
                url = "postgresql+psycopg://" if is_postgres else "mysql+pymysql://"
                engine = sqlalchemy.create_engine(url, creator=store.connect, pool_pre_ping=True)
                return waltz.sqlalchemy.Database(engine, apply, **options)
            case "asyncpg":
                scheme, arguments = "postgresql+asyncpg", {"server_settings": {"search_path": store.name}}
            case _ if is_postgres:
                scheme, arguments = "postgresql+psycopg", {"options": f"-c search_path={store.name}"}
            case _:
                scheme, arguments = "mysql+aiomysql", {"db": store.name}
        url = store.url._replace(scheme=scheme, query="").geturl()
        return waltz.sqlalchemy.AsyncDatabase(create_async_engine(url, connect_args=arguments), apply, **options)


@contextlib.contextmanager
def _running_loop() -> Iterator[asyncio.AbstractEventLoop]:
    started: Future[asyncio.AbstractEventLoop] = Future()
    stop = asyncio.Event()

    async def main() -> None:
        started.set_result(asyncio.get_running_loop())
        await stop.wait()

    thread = threading.Thread(target=asyncio.run, args=[main()], daemon=True)
    thread.start()
    try:
        yield started.result()
    finally:
        started.result().call_soon_threadsafe(stop.set)
        thread.join(60)
