"""The checks that the clients of a `TestCluster` run without being asked."""

import asyncio
import contextlib
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest
import sqlalchemy
from sqlalchemy.orm import Session

import waltz
import waltz.sqlalchemy
from waltz.testing import Checks, TestCluster

from .conftest import Store
from .test_checks import BALANCE, FIXTURE, TABLE, WALLET, WITHDRAWAL, apply, withdraw

# The value is negative, because the checks mistake some positive numbers for Unix times and then blame the clock.
RANDOM = "UPDATE wallets SET cents = -abs(random())"


@pytest.fixture
def cluster() -> Iterator[TestCluster]:
    with TestCluster() as started:
        yield started


@pytest.fixture
def new_database(sqlite: Store) -> Iterator[Callable[[], waltz.Database]]:
    sqlite.execute(TABLE, FIXTURE)
    with contextlib.ExitStack() as opened:
        yield lambda: opened.enter_context(contextlib.closing(waltz.Database(sqlite.connect, apply, events=["*"])))


@dataclass
class Draw(waltz.Entity):
    kind = "draw"
    number: str = ""

    def apply(self, change: Any) -> None:
        self.number = str(uuid.uuid4())


def test_a_missing_lock_is_found(cluster: TestCluster, new_database: Any) -> None:
    database = new_database()
    with pytest.raises(AssertionError, match="lock is missing"), waltz.connect(cluster, callbacks=database) as client:
        client.submit(0, lambda decision: withdraw(decision, database))


def test_an_asyncio_client_finds_a_random_value(cluster: TestCluster, new_database: Any) -> None:
    async def main() -> None:
        async with await waltz.connect_async(cluster, callbacks=new_database()) as client:
            await client.append(0, RANDOM)

    with pytest.raises(AssertionError, match="random value"):
        asyncio.run(main())


def test_a_service_of_sqlalchemy_finds_a_random_value(cluster: TestCluster, tmp_path: Any) -> None:
    def apply_statement(transaction: waltz.Transaction, session: Session) -> None:
        session.execute(sqlalchemy.text(transaction.data.decode()))

    engine = sqlalchemy.create_engine(f"sqlite:///{tmp_path}/wallets.db")
    with engine.begin() as connection:
        for statement in TABLE, FIXTURE:
            connection.exec_driver_sql(statement)
    database = waltz.sqlalchemy.Database(engine, apply_statement, events=["*"], owned_tables=["wallets"])
    service = waltz.sqlalchemy.Service(database, server=cluster)
    with pytest.raises(AssertionError, match="random value"), service:
        service.client.append(0, RANDOM)
    engine.dispose()


def test_an_entity_that_is_not_deterministic_is_found(cluster: TestCluster) -> None:
    with pytest.raises(AssertionError, match="two replays"), waltz.connect(cluster) as client:
        client.entities(Draw, 1).decide("today", lambda _: (["drawn"], None))


def test_a_cluster_without_checks_finds_nothing(new_database: Any) -> None:
    with TestCluster(checks=False) as cluster, waltz.connect(cluster, callbacks=new_database()) as client:
        client.append(0, RANDOM)


def test_a_second_client_does_not_override_the_options_of_the_first(cluster: TestCluster, new_database: Any) -> None:
    database = new_database()
    waltz.connect(cluster, callbacks=database, checks=Checks(ignore=["wallets.cents"])).close()
    with waltz.connect(cluster, callbacks=database) as client:
        client.append(0, RANDOM)


def test_a_restart_and_a_second_instance_raise_no_alarm(
    cluster: TestCluster, new_database: Any, sqlite: Store, caplog: pytest.LogCaptureFixture
) -> None:
    for _ in range(2):
        with waltz.connect(cluster, callbacks=new_database()) as first:
            first.append(0, WITHDRAWAL)
            first.flush()
            with waltz.connect(cluster, callbacks=new_database()) as second:
                second.append(0, WITHDRAWAL)
    assert sqlite.execute(BALANCE) == [(-300,)]
    assert "checks could not run" in caplog.text


@pytest.mark.parametrize("outage", [TestCluster.suspend_feeds, TestCluster.stop_nodes, TestCluster.close])
def test_a_test_may_end_in_an_outage(
    cluster: TestCluster, new_database: Any, outage: Any, caplog: pytest.LogCaptureFixture
) -> None:
    with waltz.connect(cluster, callbacks=new_database()) as client:
        client.append(0, RANDOM)
        outage(cluster)
    assert "checks could not run" not in caplog.text


def test_a_test_may_end_with_a_stalled_partition(cluster: TestCluster, new_database: Any, until: Any) -> None:
    with waltz.connect(cluster) as writer, waltz.connect(cluster, callbacks=new_database()) as client:
        writer.append(0, "not a statement")
        until(lambda: client.standstills)


def test_a_test_may_close_its_database_first(cluster: TestCluster, new_database: Any) -> None:
    database = new_database()
    with waltz.connect(cluster, callbacks=database) as client:
        client.submit(0, lambda decision: withdraw(decision, database, WALLET))
        database.close()


def test_a_decision_may_use_what_the_test_has_changed_since(cluster: TestCluster, new_database: Any) -> None:
    database, locks = new_database(), [WALLET]
    with waltz.connect(cluster, callbacks=database) as client:
        client.submit(0, lambda decision: withdraw(decision, database, locks[0]))
        locks.clear()


def test_plain_callbacks_have_nothing_to_check(cluster: TestCluster) -> None:
    with waltz.connect(cluster, callbacks=waltz.Callbacks()) as client:
        assert client.partitions == 1
