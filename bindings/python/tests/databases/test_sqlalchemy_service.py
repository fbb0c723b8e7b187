"""`Service` and `AsyncService` in the lifespan of a FastAPI application, on PostgreSQL."""

import asyncio
import inspect
import threading
from datetime import timedelta
from typing import TYPE_CHECKING

import psycopg
import pytest
from fastapi import FastAPI
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine

import waltz
from waltz.sqlalchemy import AsyncDatabase, AsyncService, Database, Service

from .layers import UNTRIED

if TYPE_CHECKING:
    from sqlalchemy.orm import Session

OPTIONS = UNTRIED | {"owned_tables": ["rows"]}
INSERT = text("INSERT INTO rows VALUES (:event, :data)")
BOOKINGS = text("SELECT count(*) FROM rows WHERE event = 'booked'")
ROOM = waltz.Lock("room", 7)
ONE_CONNECTION = {"pool_size": 1, "max_overflow": 0, "pool_timeout": 2}


class Blocking:
    """A synchronous service. `rendezvous` is called inside the handler of "book"."""

    def __init__(self, store, cluster, **options):
        self.keys = create_engine("postgresql+psycopg://", creator=store.connect, **ONE_CONNECTION)
        self.seen, self.rendezvous = [], lambda: None
        self.service = self.create(store, keys=self.keys, server=cluster, **options)
        self.service.worker("book", events=["asked"])(self.book)
        self.service.worker("report", events=["hourly"], snapshot=False)(lambda job: job.append("", event="reported"))
        self.service.recur("hourly", timedelta(hours=1))

    def create(self, store, **options):
        engine = create_engine("postgresql+psycopg://", creator=store.connect, **ONE_CONNECTION)
        return Service(Database(engine, self.apply, **OPTIONS), **options)

    def apply(self, transaction, session):
        data = self.service.vault.decrypt(transaction.data.decode()) if transaction.event == "booked" else None
        session.execute(INSERT, {"event": transaction.event, "data": data})

    def book(self, job, session):
        before = session.scalar(BOOKINGS)
        self.rendezvous()
        self.seen.append((before, session.scalar(BOOKINGS)))
        if not before:
            job.append(self.service.vault.encrypt("p1", "job"), event="booked", write_locks=[ROOM])

    def decide(self, decision, session):
        decision.append(self.service.vault.encrypt("p2", "rival"), event="booked", write_locks=[ROOM])
        return session.scalar(BOOKINGS)


class Asynchronous(Blocking):
    def create(self, store, **options):
        def connect():
            return psycopg.AsyncConnection.connect(store.conninfo)

        engine = create_async_engine("postgresql+psycopg://", async_creator=connect, **ONE_CONNECTION)
        return AsyncService(AsyncDatabase(engine, self.apply, **OPTIONS), **options)

    async def apply(self, transaction, session):
        data = await self.service.vault.decrypt(transaction.data.decode()) if transaction.event == "booked" else None
        await session.execute(INSERT, {"event": transaction.event, "data": data})

    async def book(self, job, session):
        before = await session.scalar(BOOKINGS)
        await asyncio.to_thread(self.rendezvous)
        self.seen.append((before, await session.scalar(BOOKINGS)))
        if not before:
            job.append(await self.service.vault.encrypt("p1", "job"), event="booked", write_locks=[ROOM])

    async def decide(self, decision, session):
        decision.append(await self.service.vault.encrypt("p2", "rival"), event="booked", write_locks=[ROOM])
        return await session.scalar(BOOKINGS)


@pytest.fixture(params=[Blocking, Asynchronous])
def new_app(request, postgres, cluster):
    postgres.execute("CREATE TABLE rows (event TEXT, data BYTEA)")
    return lambda **options: request.param(postgres, cluster, **options)


def lifespan_of(app):
    api = FastAPI(lifespan=app.service.lifespan)
    return api.router.lifespan_context(api)


async def call(method, *arguments, **named):
    """Calls a method of either kind of service as FastAPI calls an endpoint."""
    if inspect.iscoroutinefunction(method):
        return await method(*arguments, **named)
    return await asyncio.to_thread(method, *arguments, **named)


def pause_handler(app):
    started, may_go_on = threading.Event(), threading.Event()
    app.rendezvous = lambda: (started.set(), may_go_on.wait(20))
    return started, may_go_on


def test_a_handler_reads_a_snapshot_of_its_own_pool_and_runs_again_after_a_conflict(new_app, postgres, client):
    app = new_app()
    started, may_go_on = pause_handler(app)

    async def main():
        async with lifespan_of(app):
            client.append(0, "", event="asked")
            assert await call(started.wait, 20)
            # A request holds the only connection of the keys' engine, while `apply` needs a key.
            with app.keys.connect():
                assert (await call(app.service.submit, 0, app.decide)).applied
            may_go_on.set()
            await call(app.service.client.wait_for_jobs)

    asyncio.run(main())
    assert app.seen == [(0, 0), (1, 1)]
    assert postgres.execute("SELECT data FROM rows WHERE event = 'booked'") == [(b"rival",)]


def test_the_end_of_the_lifespan_finishes_running_jobs_and_closes_all_connections(new_app, postgres, client, until):
    app = new_app()
    started, may_go_on = pause_handler(app)

    async def main():
        async with lifespan_of(app):
            # The first use of the vault creates its table, which as a migration would repeat a running job.
            await call(app.service.vault.encrypt, "p0", "earlier")
            client.append(0, "", event="asked")
            assert await call(started.wait, 20)
            asyncio.get_running_loop().call_later(0.2, may_go_on.set)

    asyncio.run(main())
    assert len(client.history(0, waltz.Match(["booked"])).transactions) == 1
    until(lambda: not postgres.sessions())
    with pytest.raises(waltz.Closed, match="lifespan"):
        app.service.client.flush()


def test_schedules_handlers_and_the_vault_work_after_a_restart_of_the_database(new_app, postgres, cluster):
    app = new_app()

    async def main():
        async with lifespan_of(app):
            service = app.service
            cluster.advance_clock(3600)
            for _ in range(2):
                await call(service.submit, 0, app.decide)
                await call(service.client.append, 0, "", event="asked")
                await call(service.client.wait_for_jobs, timeout=60)
                postgres.end_sessions()
            await call(service.vault.erase, "p2")

    asyncio.run(main())
    assert app.seen == [(1, 1), (2, 2)]
    assert {event for (event,) in postgres.execute("SELECT event FROM rows")} >= {"reported", waltz.ERASED}


def test_a_failed_start_leaves_nothing_open(new_app, postgres, until):
    app = new_app(workers=["boook"])

    async def main():
        async with lifespan_of(app):
            pass

    for _ in range(2):
        with pytest.raises(ValueError, match="no worker 'boook'"):
            asyncio.run(main())
    until(lambda: not postgres.sessions())


def test_wrong_arguments_are_refused(tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path}/rows")
    database = Database(engine, print, **OPTIONS)
    with pytest.raises(ValueError, match="file of its own"):
        Service(database, keys=engine)
    with pytest.raises(TypeError, match="synchronous `Engine`"):
        Service(database, keys=create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/keys"))
    with pytest.raises(TypeError, match="`AsyncDatabase`"):
        AsyncService(database)
    with pytest.raises(TypeError, match=r"has to take \(job, session\)"):
        Service(database).worker("book")(lambda job: None)


def test_a_handler_may_be_annotated_with_a_name_that_is_imported_only_for_type_checkers(tmp_path):
    def book(job: waltz.Job, session: Session) -> None:
        pass

    service = Service(Database(create_engine(f"sqlite:///{tmp_path}/rows"), print, **OPTIONS))
    assert service.worker("book")(book) is book


def test_a_program_without_a_lifespan_uses_with(tmp_path, cluster):
    service = Service(
        Database(create_engine(f"sqlite:///{tmp_path}/rows"), lambda *_: None, **OPTIONS), log="production"
    )
    service.settings = {"server": cluster}
    with service:
        assert service.submit(0, lambda decision, _: decision.append("")).id == 0
        with pytest.raises(RuntimeError, match="running already"):
            service.start()
        with pytest.raises(ValueError, match="`keys`"):
            service.vault.erase("p1")
