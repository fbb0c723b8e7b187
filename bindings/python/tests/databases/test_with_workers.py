"""The database integrations on a log that has workers."""

import asyncio
import contextlib
import threading
import time

import pytest
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine

import waltz
import waltz.sqlalchemy

from .layers import UNTRIED

TABLE = "CREATE TABLE applied (id INTEGER PRIMARY KEY)"
# The events of a log, in atomic groups.
GROUPS = [
    ["waltz-jobs", "charged"],
    ["waltz-checkpoint"],
    ["reserved", "waltz-timer"],
    ["waltz-timer-cancelled", "waltz-message", "waltz-delivery"],
    [waltz.ERASED],
    ["waltz-repair", "waltz-lessons-booked"],
    ["waltz-jobs"],
]
EVENTS = [event for group in GROUPS for event in group]


def insert(transaction):
    return f"INSERT INTO applied VALUES ({transaction.id})"


def applied(store):
    return [id for (id,) in store.execute("SELECT id FROM applied ORDER BY id")]


@contextlib.contextmanager
def dbapi_service(cluster, store, handler=None, lazy=False, **options):
    database = waltz.Database(store.connect, lambda one, rows: rows.execute(insert(one)), **UNTRIED | options)
    with contextlib.closing(database), blocking_client(cluster, database, handler, lazy):
        yield


@contextlib.contextmanager
def sqlalchemy_service(cluster, store, handler=None, lazy=False, **options):
    engine = create_engine(f"sqlite:///{store.name}")
    database = waltz.sqlalchemy.Database(
        engine, lambda one, session: session.execute(text(insert(one))), owned_tables=["applied"], **UNTRIED | options
    )
    with contextlib.closing(database), blocking_client(cluster, database, handler, lazy):
        yield


@contextlib.contextmanager
def blocking_client(cluster, database, handler, lazy):
    with waltz.connect(cluster, callbacks=database, lazy=lazy) as client:
        client.flush()
        if handler:
            client.worker("charge", events=["ordered"], start="beginning", concurrency=1)(handler)
        yield


@contextlib.contextmanager
def async_service(cluster, store, handler=None, lazy=False, **options):
    async def apply(transaction, session):
        await session.execute(text(insert(transaction)))

    async def handle(job):
        handler(job)

    async def start():
        engine = create_async_engine(f"sqlite+aiosqlite:///{store.name}")
        database = waltz.sqlalchemy.AsyncDatabase(engine, apply, owned_tables=["applied"], **UNTRIED | options)
        opened.push_async_callback(database.close)
        client = await opened.enter_async_context(await waltz.connect_async(cluster, callbacks=database, lazy=lazy))
        await client.flush()
        if handler:
            await client.worker("charge", events=["ordered"], start="beginning", concurrency=1)(handle)

    opened, loop = contextlib.AsyncExitStack(), asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        asyncio.run_coroutine_threadsafe(start(), loop).result()
        yield
    finally:
        asyncio.run_coroutine_threadsafe(opened.aclose(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


@pytest.fixture(params=[dbapi_service, sqlalchemy_service, async_service])
def service(request, sqlite):
    sqlite.execute(TABLE)
    return request.param


@pytest.mark.parametrize("lazy", [False, True])
def test_the_mark_advances_over_the_records_of_waltz(cluster, client, sqlite, service, lazy):
    for group in GROUPS:
        client.append_group(0, [waltz.Draft(b"\xff", event=event) for event in group])
    with service(cluster, sqlite, lazy=lazy):
        assert applied(sqlite) == [1, 3, 8, 10]
        assert sqlite.execute("SELECT next_id FROM waltz_marks WHERE partition_id = 0") == [(len(EVENTS),)]


@pytest.mark.parametrize("skip_imports", ["old:confirmed", ["unused", "old:confirmed"]])
def test_only_the_named_import_is_skipped(cluster, client, sqlite, service, skip_imports):
    client.import_rows("old", [waltz.Row(key, "", partition=0) for key in range(2)])
    client.append(0, "live")
    client.import_rows("other", [waltz.Row(0, "", partition=0)])
    client.import_rows("old", [waltz.Row(2, "", partition=0)])
    sqlite.execute("INSERT INTO applied VALUES (-1)")
    with service(cluster, sqlite, lazy=True, skip_imports=skip_imports):
        assert applied(sqlite) == [-1, 2, 3]
    assert sqlite.execute("SELECT next_id FROM waltz_marks WHERE partition_id = 0") == [(5,)]


def test_custom_callbacks_get_every_record_and_can_classify_it(cluster, client, until):
    class Custom(waltz.Callbacks):
        def position(self, partition):
            return -1

        def apply(self, transaction):
            seen.append(transaction)

    seen = []
    with waltz.connect(cluster, callbacks=Custom()) as service:
        # A constant position must not look like a database that went back.
        with contextlib.closing(service.worker("expire")(lambda job: job.append("", event="expired"))):
            client.append_group(0, [waltz.Draft("", event=waltz.ERASED), waltz.Timer("expire", "a").after(0)])
            until(lambda: any(one.event == "expired" for one in seen))
        service.flush()
    seen = [one for one in seen if one.partition == 0]
    assert [one.id for one in seen] == list(range(len(seen)))
    kinds = [(one.event, one.event_kind) for one in seen if not one.is_bookkeeping]
    assert kinds == [(waltz.ERASED, "maintenance"), ("waltz-timer", "envelope"), ("expired", "application")]
    assert {one.event_kind for one in seen if one.is_bookkeeping} == {"bookkeeping"}


def test_no_job_starts_or_commits_without_its_row_after_the_database_went_back(cluster, client, sqlite, service, until):
    orders = [client.append(0, "", event="ordered") for _ in range(10)]
    rows_at_start = []

    def charge(job):
        rows_at_start.append(job.transaction.id in applied(sqlite))
        if len(rows_at_start) == 1:
            sqlite.execute("UPDATE waltz_marks SET next_id = 0 WHERE partition_id < 4", "DELETE FROM applied")
            # A worker starts jobs on a mark that it has read in the last 2 ms. The next job has to need a new one.
            time.sleep(0.01)
        job.append("found" if job.transaction.id in applied(sqlite) else "missed", event="charged")

    def results():
        return [one.data for one in client.history(0, waltz.Match(events=["charged"])).transactions]

    with service(cluster, sqlite, charge):
        until(lambda: len(results()) == len(orders))
    assert results() == [b"found"] * len(orders)
    assert all(rows_at_start)


def test_a_failure_keeps_the_mark_before_the_skipped_records_of_its_group(client, sqlite):
    def apply(transaction, rows):
        rows.execute(insert(transaction))
        if transaction.event == "refused":
            raise LookupError

    for group in [["waltz-jobs", "charged", "waltz-timer"], ["waltz-jobs", "charged", "waltz-timer", "refused"]]:
        client.append_group(0, [waltz.Draft("", event=event) for event in group])
    ready = [client.fetch(0, id) for id in range(7)]
    with contextlib.closing(waltz.Database(sqlite.connect, apply, tables=[TABLE], **UNTRIED)) as database:
        database.position(0)
        assert database.apply_some(ready) == 3
        with pytest.raises(LookupError):
            database.apply_some(ready[3:])
        assert (applied(sqlite), database.position(0).mark) == ([1], 2)


@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize("lazy", [False, True])
def test_apply_gets_the_end_of_a_group_whose_last_member_is_skipped(cluster, client, sqlite, together, lazy):
    @client.worker("split", events=["job"])
    def split(job):
        job.append_group([waltz.Draft("a"), waltz.Draft("b"), waltz.Timer("split", "later").after(3600)])

    client.append(0, "job", event="job")
    client.wait_for_jobs()
    seen = {}

    def note(transactions, _):
        seen.update({one.data: one.group_continues for one in transactions})

    database = waltz.Database(
        sqlite.connect, lambda one, _: note([one], _), apply_together=note if together else None, **UNTRIED
    )
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database, lazy=lazy) as applier:
        applier.flush()
    assert seen == {b"job": False, b"a": True, b"b": False}
