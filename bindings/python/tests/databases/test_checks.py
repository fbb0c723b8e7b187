"""The replay and lock checks, through each database layer."""

import asyncio
import contextlib
import contextvars
from collections.abc import Callable, Iterator
from typing import Any

import pytest

import waltz
from waltz.testing import Checks, TestCluster

from .conftest import Store
from .layers import MARIADB, POSTGRES, SQLITE, UNCONTENDED, UNTRIED, Layer

WALLET = waltz.Lock("wallet", 7)
TABLE = "CREATE TABLE wallets (id INTEGER PRIMARY KEY, cents INTEGER)"
FIXTURE = "INSERT INTO wallets VALUES (7, 100)"
BALANCE = "SELECT cents FROM wallets"
WITHDRAWAL = "UPDATE wallets SET cents = cents - 100"
GENERATED = {"sqlite": "INTEGER", "postgres": "SERIAL", "mariadb": "INTEGER AUTO_INCREMENT"}


@pytest.mark.parametrize("is_correct", [True, False])
@pytest.mark.parametrize("trials", [False, True])
@pytest.mark.parametrize(("name", "kind"), POSTGRES + MARIADB + SQLITE)
def test_only_mistakes_are_reported_and_the_rows_stay(
    new_store: Callable[[str], Store], new_layer: Any, name: str, kind: str, trials: bool, is_correct: bool
) -> None:
    store = new_store(kind)
    store.execute(TABLE, f"CREATE TABLE notes (id {GENERATED[kind]} PRIMARY KEY, cents INTEGER)", FIXTURE)
    layer: Layer = new_layer(name, store, checks=True, trials=trials)

    async def withdraw(decision: waltz.Decision) -> None:
        async with layer.snapshot(decision) as query:
            if await query(BALANCE) == [(100,)]:
                decision.append(
                    WITHDRAWAL, event="sql", write_locks=[WALLET] if is_correct else [], read_locks=UNCONTENDED
                )

    layer.submit(withdraw)
    note = "INSERT INTO notes VALUES (1, 5)" if is_correct else "INSERT INTO notes (cents) VALUES (5)"
    layer.call(layer.client.append, 0, note, event="sql")
    failure = pytest.raises(AssertionError, match=r"(?s)notes.*generated id.*lock is missing")
    with contextlib.nullcontext() if is_correct else failure:
        layer.call(layer.client.close)
    assert (store.execute(BALANCE), store.execute("SELECT * FROM notes")) == ([(0,)], [(1, 5)])


def apply(transaction: waltz.Transaction, rows: waltz.Statements) -> None:
    rows.execute(transaction.data.decode())


def withdraw(decision: waltz.Decision, database: waltz.Database, *locks: waltz.Lock) -> None:
    with database.snapshot(decision) as rows:
        if rows.execute(BALANCE).fetchone() == (100,):
            decision.append(WITHDRAWAL, event="withdrawn", write_locks=locks, read_locks=() if locks else UNCONTENDED)


@pytest.fixture
def database(sqlite: Store) -> Iterator[waltz.Database]:
    sqlite.execute(TABLE, FIXTURE)
    with contextlib.closing(waltz.Database(sqlite.connect, apply, **UNTRIED)) as opened:
        yield opened


def test_a_decision_runs_again_with_the_variables_of_its_submission(
    cluster: TestCluster, database: waltz.Database
) -> None:
    name: contextvars.ContextVar[str] = contextvars.ContextVar("name")
    client = waltz.connect(cluster, callbacks=database, checks=True)
    token = name.set("wallet")
    for key in 7, 8:
        client.submit(0, lambda decision: withdraw(decision, database, waltz.Lock(name.get(), key)))  # noqa: B023
    name.reset(token)
    with pytest.raises(AssertionError, match=r"(?s)test_checks\.py:\d+.*wrong key"):
        client.close()


def test_an_asyncio_client_checks_a_synchronous_database(cluster: TestCluster, database: waltz.Database) -> None:
    async def main() -> None:
        async with await waltz.connect_async(cluster, callbacks=database, checks=True) as client:
            await client.submit(0, lambda decision: withdraw(decision, database))

    with pytest.raises(AssertionError, match="lock is missing"):
        asyncio.run(main())


def test_instances_that_share_their_checks_are_played_against_each_other(
    cluster: TestCluster, database: waltz.Database, sqlite: Store
) -> None:
    checks, other = Checks(), waltz.Database(sqlite.connect, apply, **UNTRIED)
    with contextlib.closing(other), waltz.connect(cluster, callbacks=database, checks=checks) as first:
        second = waltz.connect(cluster, callbacks=other, checks=checks)
        second.submit(0, lambda decision: withdraw(decision, other, WALLET))
        first.submit(0, lambda decision: withdraw(decision, database, waltz.Lock("walet", 7)))
        with pytest.raises(AssertionError, match="misspelt"):
            second.close()


def test_a_batch_handler_has_to_agree_with_apply(cluster: TestCluster, sqlite: Store) -> None:
    sqlite.execute(TABLE, FIXTURE)
    database = waltz.Database(
        sqlite.connect, apply, apply_together=lambda batch, rows: apply(batch[0], rows), **UNTRIED
    )
    client = waltz.connect(cluster, callbacks=database, checks=True)
    for _ in range(3):
        client.append(0, WITHDRAWAL)
    with contextlib.closing(database), pytest.raises(AssertionError, match="batch"):
        client.close()


@pytest.mark.parametrize(
    "checks", [Checks(replay=False, allow=[("withdrawn", "withdrawn")]), Checks(locks=False, ignore=["wallets.cents"])]
)
def test_options_accept_intended_differences(
    cluster: TestCluster, database: waltz.Database, sqlite: Store, checks: Checks
) -> None:
    with waltz.connect(cluster, callbacks=database, checks=checks) as client:
        client.submit(0, lambda decision: withdraw(decision, database))
        sqlite.execute(WITHDRAWAL)


def test_the_checks_do_not_replace_the_failure_of_a_test(cluster: TestCluster, database: waltz.Database) -> None:
    with pytest.raises(OverflowError), waltz.connect(cluster, callbacks=database, checks=True) as client:
        client.submit(0, lambda decision: withdraw(decision, database))
        raise OverflowError


def test_the_checks_need_a_database_or_entities_but_no_transaction(
    cluster: TestCluster, database: waltz.Database
) -> None:
    with pytest.raises(TypeError, match="`Database`"):
        waltz.connect(cluster, callbacks=waltz.Callbacks(), checks=True)
    with pytest.raises(AssertionError, match="no entities"):
        waltz.connect(cluster, checks=True).close()
    waltz.connect(cluster, callbacks=database, checks=True).close()
