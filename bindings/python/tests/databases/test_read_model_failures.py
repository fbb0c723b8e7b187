"""A read model gets erasures and origins, each of its stalls has a remedy, and its service starts without it."""

import asyncio
import contextlib
import dataclasses
import re
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

import waltz
import waltz.sqlalchemy
from waltz.testing import MemoryKeyStore
from waltz_testkit.proxy import Connection, Proxy

from .conftest import Store
from .test_read_model import TABLE, Account, book, entries, record, serving

BUYERS = "CREATE TABLE buyers (id VARCHAR(20) PRIMARY KEY, email VARCHAR(100))"
STOCK = "CREATE TABLE stock (number INT PRIMARY KEY, units INT CHECK (units < 1000))"


class Buyer(waltz.Entity):
    kind = "buyer"

    def apply(self, change: Any) -> None:
        pass


class Outage(Proxy):
    """Breaks all connections to a PostgreSQL store until `is_down` is cleared."""

    def __init__(self, store: Store) -> None:
        assert store.url is not None and store.url.hostname is not None and store.url.port is not None
        self.is_down = True
        super().__init__((store.url.hostname, store.url.port))
        url = store.url._replace(netloc=f"{store.url.username}@127.0.0.1:{self.port}")
        self.store = dataclasses.replace(store, url=url)

    def on_request(self, connection: Connection, received: bytes) -> bool:
        return not self.is_down and super().on_request(connection, received)


@pytest.fixture
def outage(postgres: Store) -> Iterator[Outage]:
    with contextlib.closing(Outage(postgres)) as proxy:
        yield proxy


def advised_skip(caplog: Any, until: Any) -> str:
    until(lambda: "WALTZ_SKIP_TRANSACTIONS=" in caplog.text)
    [value] = set(re.findall(r"WALTZ_SKIP_TRANSACTIONS=(\S+)", caplog.text))
    return str(value)


def test_an_erasure_blanks_what_the_read_model_has_decrypted(cluster, sqlite, new_store) -> None:
    def register(key: str, change: Any, rows: waltz.Statements) -> None:
        email = vault.decrypt(change["email"])
        rows.execute("INSERT INTO buyers VALUES (?, ?)", (key, email and email.decode()))

    def blank(person: str, rows: waltz.Statements) -> None:
        rows.execute("UPDATE buyers SET email = NULL WHERE id = ?", (person,))

    read_model = waltz.ReadModel(Buyer, register, erase=blank)
    database = waltz.Database(sqlite.connect, read_model + waltz.ReadModel(Account, record), tables=[BUYERS, TABLE])
    keys = MemoryKeyStore()
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database, checks=True) as client:
        vault = waltz.Vault(client, keys)
        buyers = client.entities(Buyer, 2)
        for person in "ada", "bob":
            change = {"email": vault.encrypt(person, f"{person}@example.com")}
            buyers.decide(person, lambda _, change=change: ([change], None))
        client.flush()
        vault.erase("ada")
        client.flush()
        assert sqlite.execute("SELECT * FROM buyers ORDER BY id") == [("ada", None), ("bob", "bob@example.com")]

    without_erasures = serving(cluster, new_store("sqlite"), waltz.ReadModel(Account, record))
    with without_erasures as client, pytest.raises(ValueError, match="function for erasures"):
        waltz.Vault(client, keys).decrypt(change["email"])


def test_the_row_that_records_the_handling_of_erasures_keeps_its_format(cluster, new_store, caplog, until) -> None:
    """Never change these values, which 0.2.0 stores. An instance that missed the row would leave erased data behind."""
    number, handled = 1876994785, 6523623636468373605
    written, golden = new_store("sqlite"), new_store("sqlite")
    with serving(cluster, written, waltz.ReadModel(Account, record, erase=lambda person, rows: None)) as client:
        client.flush()
    assert written.execute(f"SELECT next_id FROM waltz_marks WHERE partition_id = {number}") == [(handled,)]

    with serving(cluster, golden, waltz.ReadModel(Account, record)) as client:
        client.flush()
        golden.execute(f"INSERT INTO waltz_marks (partition_id, next_id) VALUES ({number}, {handled})")
        with waltz.connect(cluster) as other:
            waltz.Vault(other, MemoryKeyStore()).erase("ada")
        until(lambda: "this release can't erase them" in caplog.text)


def test_an_async_read_model_gets_origins_and_erasures_in_the_order_of_the_log(cluster, client, sqlite) -> None:
    calls: list[object] = []

    async def note(changes: list[tuple[str, Any, waltz.ChangeOrigin]], session: Any) -> None:
        calls.extend(origin for _, _, origin in changes)

    async def erase(person: str, session: Any) -> None:
        calls.append(person)

    async def main() -> None:
        engine = create_async_engine(f"sqlite+aiosqlite:///{sqlite.name}")
        read_model = waltz.ReadModel(Account, apply_batch=note, with_origin=True, erase=erase)
        database = waltz.sqlalchemy.AsyncDatabase(engine, read_model, owned_tables=["entries"])
        async with await waltz.connect_async(cluster, callbacks=database, partitions=[0], checks=False) as service:
            await service.flush()
        await database.close()
        await engine.dispose()

    accounts = client.entities(Account, 1)
    book(accounts, 1)
    waltz.Vault(client, MemoryKeyStore()).erase("ada")
    book(accounts, 2)
    book(accounts, 3)
    asyncio.run(main())
    first, *later = [(0, one.id, one.time) for one in client.history(0, waltz.Match(events=["account"])).transactions]
    assert calls == [first, "ada", *later]


def test_a_repair_replaces_a_change_that_overflows_a_column(cluster, postgres) -> None:
    origins = []

    def record_and_note(key: str, change: Any, origin: waltz.ChangeOrigin, rows: waltz.Statements) -> None:
        origins.append(origin)
        record(key, change, rows)

    with serving(cluster, postgres, waltz.ReadModel(Account, record_and_note, with_origin=True)) as client:
        accounts = client.entities(Account, 1)
        book(accounts, 3_000_000_000)
        [change] = client.history(0, waltz.Match(events=["account"])).transactions
        accounts.repair("ada", change.id, [{"amount": 3}], reason="too many zeros")
        accounts.wait_applied("ada", timeout=60)
        assert (accounts.read("ada").cents, entries(postgres)) == (3, [("ada", 3)])
    assert set(origins) == {(0, change.id, change.time)}


def test_the_advised_skip_leaves_out_a_key_with_a_nul_and_nothing_else(cluster, postgres, caplog, until) -> None:
    def record_all(changes: list[tuple[str, Any]], rows: waltz.Statements) -> None:
        insert = "INSERT INTO entries SELECT COUNT(*), %s, %s FROM entries"
        rows.executemany(insert, [(key, change["amount"]) for key, change in changes])

    read_model = waltz.ReadModel(Account, apply_batch=record_all)
    with serving(cluster, postgres, read_model) as client:
        accounts = client.entities(Account, 1)
        accounts.decide_together(["ada", "b\0b", "cy"], lambda *_: ([[{"amount": 1}]] * 3, None))
        value = advised_skip(caplog, until)
        assert 'the account entity "b\\0b"' in client.standstills[0]
        database = waltz.Database(postgres.connect, read_model, skip_transactions=[value])
        with contextlib.closing(database), waltz.connect(cluster, callbacks=database) as restarted:
            restarted.flush()
        accounts.wait_applied("cy", timeout=60)
        assert (accounts.read("b\0b").cents, entries(postgres)) == (1, [("ada", 1), ("cy", 1)])
    assert "the read model has skipped change 1 of" in caplog.text


class Base(DeclarativeBase):
    pass


class Stock(Base):
    __tablename__ = "stock"
    number: Mapped[int] = mapped_column(primary_key=True)
    units: Mapped[int]


def test_a_statement_that_a_session_holds_back_is_blamed_on_its_own_change(cluster, sqlite, caplog, until) -> None:
    def add(key: str, change: Any, session: Any) -> None:
        session.add(Stock(number=session.query(Stock).count(), units=change["amount"]))

    sqlite.execute(STOCK)
    engine = sqlalchemy.create_engine(f"sqlite:///{sqlite.name}")
    database = waltz.sqlalchemy.Database(engine, waltz.ReadModel(Account, add), owned_tables=[Stock])
    with waltz.sqlalchemy.Service(database, server=cluster, checks=False) as service:
        changes = [{"amount": units} for units in (1, 3000, 2)]
        service.client.entities(Account, 1).decide("ada", lambda _: (changes, None))
        assert "/1@" in advised_skip(caplog, until)


@pytest.mark.parametrize("layer", ["dbapi", "sqlalchemy"])
def test_a_service_starts_and_decides_while_its_database_is_down(cluster, postgres, outage, layer) -> None:
    def record_in(key: str, change: Any, session: Any) -> None:
        record(key, change, session.connection().connection.cursor())

    with contextlib.ExitStack() as at_end:
        if layer == "dbapi":
            client = at_end.enter_context(serving(cluster, outage.store, waltz.ReadModel(Account, record)))
        else:
            postgres.execute(TABLE)
            engine = sqlalchemy.create_engine("postgresql+psycopg://", creator=outage.store.connect)
            database = waltz.sqlalchemy.Database(engine, waltz.ReadModel(Account, record_in), owned_tables=["entries"])
            client = at_end.enter_context(waltz.sqlalchemy.Service(database, server=cluster)).client
        accounts = client.entities(Account, 1)
        book(accounts, 5)
        assert accounts.read("ada").cents == 5

        outage.is_down = False
        accounts.wait_applied("ada", timeout=60)
        assert entries(postgres) == [("ada", 5)]


def test_any_other_database_still_needs_its_server_at_the_start(outage) -> None:
    with pytest.raises(psycopg.OperationalError):
        waltz.Database(outage.store.connect, {"*": print})
