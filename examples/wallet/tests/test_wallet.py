"""Each test has its own log in this process. When the service stops, Waltz replays that log and checks the locks."""

import asyncio
from collections.abc import AsyncIterator
from unittest import mock

import pytest
from fastapi import HTTPException
from sqlalchemy import text

import waltz
from waltz.testing import TestCluster

from .. import api, jobs, service
from ..models import Base, engine

pytestmark = pytest.mark.anyio
ADDRESS = api.Registration(email="ada@example.com")


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def empty_tables() -> AsyncIterator[None]:
    yield
    with waltz.bypass_log():
        async with engine.begin() as connection:
            for table in *Base.metadata.tables, "waltz_marks":
                await connection.execute(text(f"DELETE FROM {table}"))
    await service.database.close()
    await engine.dispose()


@pytest.fixture(autouse=True)
async def cluster(empty_tables: None) -> AsyncIterator[TestCluster]:
    with TestCluster(partitions=4) as cluster:
        async with service.lifespan(api.app, log=None, server=cluster, checks=True):
            yield cluster


async def deposit(cents: int) -> dict[str, int]:
    return await api.deposit("EUR", "d1", api.Deposit(payee="ada", cents=cents))


def to_bo(cents: int) -> api.Transfer:
    return api.Transfer(payer="ada", payee="bo", cents=cents)


async def balance(owner: str) -> int:
    await service.client.wait_for_jobs()
    return (await api.balance("EUR", owner))["cents"]


async def test_an_account_is_never_overdrawn() -> None:
    await deposit(500)
    await api.transfer("EUR", "t1", to_bo(300))
    with pytest.raises(HTTPException, match="Insufficient funds"):
        await api.reserve("EUR", "r1", to_bo(300))
    assert (await balance("ada"), await balance("bo")) == (200, 300)


async def test_concurrent_transfers_do_not_overdraw_an_account() -> None:
    await deposit(500)
    transfers = [api.transfer("EUR", f"t{number}", to_bo(200)) for number in range(5)]
    await asyncio.gather(*transfers, return_exceptions=True)
    assert (await balance("ada"), await balance("bo")) == (100, 400)


async def test_the_events_of_others_are_ignored(cluster: TestCluster) -> None:
    async with await waltz.connect_async(cluster) as other:
        id = await other.append(0, b"\xff", event="parking.paid", timeout=10)
    await service.client.wait_applied(0, id, timeout=10)


async def test_only_the_same_request_can_be_repeated() -> None:
    assert await deposit(500) == await deposit(500)
    with pytest.raises(HTTPException, match="another payment"):
        await deposit(1)
    assert await balance("ada") == 500


async def test_a_reservation_expires_unless_it_is_captured(cluster: TestCluster) -> None:
    await deposit(500)
    await api.reserve("EUR", "r1", to_bo(100))
    await api.reserve("EUR", "r2", to_bo(50))
    await api.capture("EUR", "ada", "r1")
    cluster.advance_clock(900)
    assert (await balance("ada"), await balance("bo")) == (400, 100)
    with pytest.raises(HTTPException, match="expired"):
        await api.capture("EUR", "ada", "r2")


async def test_a_charge_is_credited() -> None:
    with mock.patch.object(jobs, "call_provider", return_value="receipt"):
        await api.charge("EUR", "c1", api.Deposit(payee="ada", cents=70))
        assert await balance("ada") == 70


async def test_an_address_belongs_to_one_customer() -> None:
    await api.register("ada", ADDRESS)
    await deposit(500)
    with pytest.raises(HTTPException, match="another customer"):
        await api.register("bo", ADDRESS)


async def test_an_erased_customer_has_no_address_and_keeps_the_money() -> None:
    await api.register("ada", ADDRESS)
    await deposit(500)
    await api.erase("ada")
    with pytest.raises(HTTPException, match="no such customer"):
        await api.customer("ada")
    assert await balance("ada") == 500
