"""A second copy of a database, built beside the serving one."""

import asyncio
import contextlib
import sqlite3
from datetime import timedelta

import pytest
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine

import waltz
import waltz.sqlalchemy


@pytest.fixture
def file(tmp_path):
    return tmp_path / "shop.db"


@pytest.fixture
def version(file):
    """`version(name)` returns callbacks that write the table `name` in a shared file, with marks of their own."""
    with contextlib.ExitStack() as opened:

        def create(name, marks=None):
            database = waltz.Database(
                lambda: sqlite3.connect(file),
                lambda transaction, rows: rows.execute(f"INSERT INTO {name} VALUES (?)", [transaction.data.decode()]),
                tables=[f"CREATE TABLE IF NOT EXISTS {name} (data TEXT)"],
                events=["*"],
                marks=marks or f"{name}_marks",
            )
            return opened.enter_context(contextlib.closing(database))

        yield create


def rows(file, table):
    with contextlib.closing(sqlite3.connect(file)) as connection:
        return sorted(data for (data,) in connection.execute(f"SELECT data FROM {table}"))


def caught_up(rebuild):
    for progress in rebuild:
        assert progress.problem is None
        if progress.caught_up:
            return progress


def test_a_replay_fills_a_new_database_and_ends(cluster, client, version, file):
    client.append(0, "a")
    client.append(1, "b")
    assert waltz.replay(version("v1"), cluster).applied == 2
    assert rows(file, "v1") == ["a", "b"]


def test_a_second_copy_catches_up_and_stays_current(cluster, version, file, until):
    with waltz.connect(cluster, callbacks=version("v1")) as client:
        client.append(0, "a")
        client.append(1, "b")
        second = version("v2")
        with waltz.rebuild("v2", second, cluster) as rebuild:
            for progress in rebuild:
                print(progress)
                if progress.caught_up:
                    break
            assert (progress.applied, progress.total, progress.time_left) == (2, 2, timedelta(0))
            assert str(progress) == "caught up: 2 transactions applied"
            client.append(0, "c")
            until(lambda: rows(file, "v2") == rows(file, "v1") == ["a", "b", "c"])
        with pytest.raises(waltz.Closed):
            next(rebuild)
        assert sorted(client.consumer_positions("rebuild.v2")) == [0, 1, 2, 3]
        client.remove_consumer(rebuild.consumer)
        assert client.consumer_positions("rebuild.v2") == {}


def test_the_serving_marks_are_refused_and_the_old_copy_can_be_adopted(cluster, client, version, file):
    with waltz.connect(cluster, callbacks=version("v1")) as serving:
        serving.append(0, "a")
        with pytest.raises(waltz.Refused, match="marks table of its own"):
            waltz.rebuild("v2", version("v2", marks="v1_marks"), cluster)
    client.append(0, "b")
    with waltz.rebuild("v1", version("v1"), cluster, adopt=True) as rebuild:
        caught_up(rebuild)
    assert (rows(file, "v1"), rows(file, "v2")) == (["a", "b"], [])


def test_a_restart_with_the_marks_of_another_copy_is_refused(cluster, client, version, file):
    with waltz.connect(cluster, callbacks=version("v1")) as serving:
        serving.append(0, "a")
    for name in "v2", "v3":
        with waltz.rebuild(name, version(name), cluster) as rebuild:
            caught_up(rebuild)
    client.append(0, "b")
    for marks in "v1_marks", "v3_marks":
        with pytest.raises(waltz.Refused, match="marks table of its own"):
            waltz.rebuild("v2", version("v2", marks=marks), cluster)
    with waltz.rebuild("v2", version("v2"), cluster) as rebuild:
        caught_up(rebuild)
    assert rows(file, "v2") == ["a", "b"]
    # Later versions have to recognize this row.
    with contextlib.closing(sqlite3.connect(file)) as connection:
        owner = connection.execute("SELECT * FROM v2_marks WHERE partition_id = 2147483647").fetchall()
    assert owner == [(2**31 - 1, 0, "6723bfdccc433651")]


def test_the_name_of_a_rebuild_does_not_reach_follow_as_a_partition(cluster, client, version):
    copy, followed = version("v2"), set()
    follow = copy.follow

    def record(partition, log, former):
        followed.add(partition)
        follow(partition, log, former)

    copy.follow = record
    client.append(0, "a")
    with waltz.rebuild("v2", copy, cluster) as rebuild:
        caught_up(rebuild)
    assert {0} <= followed <= {0, 1, 2, 3}


def test_sqlalchemy_rebuilds_with_both_kinds_of_engine(cluster, client, version, file):
    def insert(table, transaction, session):
        return session.execute(text(f"INSERT INTO {table} VALUES (:data)"), {"data": transaction.data.decode()})

    async def apply(transaction, session):
        await insert("v3", transaction, session)

    async def rebuild_in_loop():
        database = waltz.sqlalchemy.AsyncDatabase(
            create_async_engine(f"sqlite+aiosqlite:///{file}"), apply, events=["*"], owned_tables=["v3"], marks="m3"
        )
        async with await waltz.rebuild_async("v3", database, cluster) as rebuild:
            async for progress in rebuild:
                if progress.caught_up:
                    break
        await database.close()

    client.append(0, "a")
    version("v2")
    version("v3")
    database = waltz.sqlalchemy.Database(
        create_engine(f"sqlite:///{file}"), lambda *of: insert("v2", *of), events=["*"], owned_tables=["v2"], marks="m2"
    )
    with contextlib.closing(database), waltz.rebuild("v2", database, cluster) as rebuild:
        caught_up(rebuild)
    asyncio.run(rebuild_in_loop())
    assert rows(file, "v2") == rows(file, "v3") == ["a"]


def test_a_rebuild_that_version_0_1_3_began_continues_and_can_be_compared(cluster, version, file):
    serving, copy = version("v1"), version("v2")
    with contextlib.closing(sqlite3.connect(file)) as connection, connection:
        # The second row records the owner "v2", as that version stored it.
        connection.execute("INSERT INTO v2_marks VALUES (0, 1, NULL), (2147483647, 0, '6723bfdccc433651')")
        connection.execute("INSERT INTO v2 VALUES ('a')")
    with waltz.connect(cluster, callbacks=serving) as client:
        client.advance_consumer("rebuild.v2", {0: client.append(0, "a")})
        client.append(0, "b")
        client.flush()
        with waltz.rebuild("v2", copy, cluster) as rebuild:
            assert str(rebuild.compare(serving, tables=["v1=v2"])) == "the copy is equal: 2 rows in 1 table"
