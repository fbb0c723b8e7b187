"""A read model equals its entities, in each kind of database."""

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Any

import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import create_async_engine

import waltz
import waltz.sqlalchemy

from .conftest import Store

TABLE = "CREATE TABLE IF NOT EXISTS entries (number INT PRIMARY KEY, entity VARCHAR(20), cents INT)"


class Account(waltz.Entity):
    kind = "account"

    def __init__(self) -> None:
        self.cents = 0

    def apply(self, change: Any) -> None:
        self.cents += change["amount"]


class Card(Account):
    kind = "card"


def insertion(key: str, cents: int) -> str:
    return f"INSERT INTO entries SELECT COUNT(*), '{key}', {cents} FROM entries"


def record(key: str, change: Any, rows: waltz.Statements) -> None:
    rows.execute(insertion(key, change["amount"]))


def entries(store: Store) -> list[tuple[str, int]]:
    return store.execute("SELECT entity, cents FROM entries ORDER BY number")


def book(accounts: Any, cents: int, key: str = "ada") -> Any:
    return accounts.decide(key, lambda _: ([{"amount": cents}], None), timeout=60)


def append_as_other_program(cluster: Any, data: str, partition: int = 0) -> int:
    with waltz.connect(cluster) as other:
        return other.append(
            partition, data, event="account", append_locks=[waltz.Lock("account", "ada")], labels={"key.0": "ada"}
        )


@contextlib.contextmanager
def serving(cluster: Any, store: Store, read_model: Any, **options: Any) -> Iterator[waltz.Client]:
    database = waltz.Database(store.connect, read_model, tables=[TABLE])
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database, **options) as client:
        yield client


def rebuilt(cluster: Any, store: Store, read_model: waltz.ReadModel) -> list[tuple[str, int]]:
    database = waltz.Database(store.connect, read_model, tables=[TABLE])
    with contextlib.closing(database), waltz.rebuild("copy", database, cluster) as rebuild:
        next(progress for progress in rebuild if progress.caught_up)
    return entries(store)


@pytest.mark.parametrize("mistake", ["{cents: 20}", '{"cents": 20}'])
def test_a_repair_frees_the_read_model_and_a_rebuilt_one(cluster, store, new_store, until, mistake) -> None:
    read_model = waltz.ReadModel(Account, record)
    with serving(cluster, store, read_model, checks=True) as client:
        accounts = client.entities(Account, 1)
        book(accounts, 100)
        id = append_as_other_program(cluster, mistake)
        append_as_other_program(cluster, '{"amount": 3}')
        until(lambda: client.standstills)
        book(accounts, 5, "bob")
        with pytest.raises(waltz.TimedOut):
            accounts.wait_applied("bob", timeout=0.2)

        accounts.repair("ada", id, [{"amount": 20}], reason="a typo")
        accounts.wait_applied("ada", timeout=60)
        assert accounts.read("ada").cents == 123
        assert entries(store) == [("ada", 100), ("ada", 20), ("ada", 3), ("bob", 5)]
    assert rebuilt(cluster, new_store("sqlite"), read_model) == entries(store)


def test_batches_of_several_types_keep_their_order_and_have_only_changes(cluster, sqlite) -> None:
    batches: list[list[str]] = []

    def record_all(changes: list[tuple[str, Any]], rows: waltz.Statements) -> None:
        batches.append([key for key, _ in changes])
        for key, change in changes:
            record(key, change, rows)

    with waltz.connect(cluster) as writer:
        accounts = writer.entities(Account, 1)
        accounts.decide_together(["ada", "bob"], lambda *_: ([[{"amount": -1}], [{"amount": 1}]], None))
        writer.append(0, "not a change", event="greeted")
        book(accounts, 2)
        book(writer.entities(Card, 1), 3, "visa")
        book(accounts, 4)
    read_model = waltz.ReadModel(Account, apply_batch=record_all) + waltz.ReadModel(Card, record)
    with serving(cluster, sqlite, read_model, lazy=True) as client:
        client.flush()
    assert entries(sqlite) == [("ada", -1), ("bob", 1), ("ada", 2), ("visa", 3), ("ada", 4)]
    assert batches == [["ada", "bob", "ada"], ["ada"]]


def test_a_change_in_the_wrong_partition_is_left_out(cluster, sqlite) -> None:
    with serving(cluster, sqlite, waltz.ReadModel(Account, record)) as client:
        accounts = client.entities(Account, 2)
        book(accounts, 1)
        append_as_other_program(cluster, '{"amount": 3}', 1 - accounts.partition("ada"))
        client.flush()
        assert (accounts.read("ada").cents, entries(sqlite)) == (1, [("ada", 1)])


def test_a_job_changes_an_entity_of_a_read_model(cluster, sqlite) -> None:
    with serving(cluster, sqlite, waltz.ReadModel(Account, record)) as client:
        accounts = client.entities(Account, 1)
        book(accounts, 10)

        @client.worker("interest", events=["due"])
        def double(job: waltz.Job) -> None:
            accounts.within(job).decide("ada", lambda account: ([{"amount": account.cents}], None))

        client.append(0, "", event="due")
        client.wait_for_jobs(timeout=60)
        assert (accounts.read("ada").cents, entries(sqlite)) == (20, [("ada", 10), ("ada", 10)])


def test_a_read_model_gets_a_decision_over_several_types_from_callers_and_jobs(cluster, sqlite) -> None:
    def charge(account: Account, card: Card) -> tuple[list[list[Any]], int]:
        return [[{"amount": -1}], [{"amount": card.cents + 1}]], account.cents

    with serving(cluster, sqlite, waltz.ReadModel(Account, record) + waltz.ReadModel(Card, record)) as client:
        accounts, cards = client.entities(Account, 1), client.entities(Card, 1)
        client.worker("fee", events=["due"])(
            lambda job: client.decide((accounts.within(job)["ada"], cards["visa"]), charge)
        )
        assert client.decide((accounts["ada"], cards["visa"]), charge, request="r", store_answer=True) == 0
        cards.wait_applied("visa", timeout=60)
        assert entries(sqlite) == [("ada", -1), ("visa", 1)]
        client.append(0, "", event="due")
        client.wait_for_jobs(timeout=60)
        assert entries(sqlite)[2:] == [("ada", -1), ("visa", 2)]


def test_a_read_model_that_is_wired_wrongly_fails_loudly(cluster, client, sqlite, until) -> None:
    read_model = waltz.ReadModel(Account, record)
    with pytest.raises(ValueError, match="no read model"):
        client.entities(Account, 1).wait_applied("ada")
    with pytest.raises(TypeError, match="apply_batch"):
        waltz.Database(sqlite.connect, read_model, apply_together=print)
    with serving(cluster, sqlite, {"*": lambda one, rows: read_model(one, rows)}) as wrapped:
        book(client.entities(Account, 1), 1)
        until(lambda: "directly" in wrapped.standstills.get(0, ""))


def test_sqlalchemy_passes_its_session(cluster, sqlite) -> None:
    def record_in(key: str, change: Any, session: Any) -> Any:
        return session.execute(sqlalchemy.text(insertion(key, change["amount"])))

    async def main() -> None:
        engine = create_async_engine(f"sqlite+aiosqlite:///{sqlite.name}")
        database = waltz.sqlalchemy.AsyncDatabase(engine, waltz.ReadModel(Account, record_in), owned_tables=["entries"])
        async with await waltz.connect_async(cluster, callbacks=database, checks=True) as client:
            accounts = client.entities(Account, 1)
            await book(accounts, 1)
            await accounts.wait_applied("ada", timeout=60)
            assert entries(sqlite) == [("ada", 1)]
        await database.close()
        await engine.dispose()

    sqlite.execute(TABLE)
    asyncio.run(main())
    engine = sqlalchemy.create_engine(f"sqlite:///{sqlite.name}")
    with waltz.sqlalchemy.Service(
        waltz.sqlalchemy.Database(engine, waltz.ReadModel(Account, record_in), owned_tables=["entries"]), server=cluster
    ) as service:
        accounts = service.entities(Account, 1)
        assert accounts is service.entities(Account, 1)
        book(accounts, 2)
        accounts.wait_applied("ada", timeout=60)
        assert entries(sqlite) == [("ada", 1), ("ada", 2)]
