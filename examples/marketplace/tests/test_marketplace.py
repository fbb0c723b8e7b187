"""Each test has its own log in this process. When the service stops, Waltz checks its entities and its read model."""

from collections.abc import Iterator
from decimal import Decimal

import pytest
from fastapi import HTTPException

import waltz
from waltz.testing import MemoryKeyStore, TestCluster

from .. import api
from ..service import Base, create_tables, engine, service
from .provider import Provider

TWO_LAMPS = api.Cart(buyer="ada", item="lamp", units=2)


@pytest.fixture(autouse=True)
def cluster(provider: Provider) -> Iterator[TestCluster]:
    """Bo sells three lamps for 12.50 each, and Ada's wallet has 10.10."""
    with waltz.bypass_log():
        Base.metadata.drop_all(engine)
    create_tables()
    with TestCluster() as cluster:
        service.settings, service.keys = {"server": cluster}, MemoryKeyStore()
        with service:
            api.list_item("lamp", api.Offer(seller="bo", price=Decimal("12.50"), units=3))
            api.deposit("ada", "d1", api.Deposit(amount=Decimal("10.10")))
            yield cluster


def pay(card: str) -> str:
    return api.pay("17", api.Payment(card=card, address="1 Main Street")).status


def stock_and_money() -> tuple[int, str, str]:
    return api.get_listing("lamp").stock, str(api.get_wallet("ada").balance), str(api.get_wallet("bo").balance)


def page() -> list[tuple[str, str, str, str | None]]:
    service.client.flush()
    return [(row.id, str(row.total), row.status, row.address) for row in api.orders_page("ada")]


def test_a_checkout_takes_stock_and_money_once() -> None:
    assert api.checkout("17", TWO_LAMPS).due == api.checkout("17", TWO_LAMPS).due == Decimal("14.90")
    with pytest.raises(waltz.Refused):
        api.checkout("17", api.Cart(buyer="ada", item="lamp", units=1))
    with pytest.raises(HTTPException, match="not in stock"):
        api.checkout("18", TWO_LAMPS)
    assert stock_and_money() == (1, "0.00", "0.00")
    assert page() == [("17", "25.00", "unpaid", None)]


@pytest.mark.parametrize("card", ["good", "flaky"])
def test_a_payment_charges_the_card_once_and_pays_the_seller(
    card: str, cluster: TestCluster, provider: Provider
) -> None:
    api.checkout("17", TWO_LAMPS)
    assert pay(card) == pay(card) == "paid"
    cluster.advance_clock(api.SECONDS_TO_CONFIRM)
    service.client.wait_for_jobs()
    assert stock_and_money() == (1, "0.00", "25.00")
    assert provider.charges() == [("17", Decimal("14.90"))]


@pytest.mark.parametrize("card", ["declined", "broken"])
def test_a_failed_payment_is_refunded(card: str, provider: Provider) -> None:
    api.checkout("17", TWO_LAMPS)
    assert pay(card) == "refunded"
    assert stock_and_money() == (3, "10.10", "0.00")
    assert provider.charges() == []


def test_an_unpaid_order_expires(cluster: TestCluster) -> None:
    api.checkout("17", TWO_LAMPS)
    cluster.advance_clock(api.SECONDS_TO_CONFIRM)
    service.client.wait_for_jobs()
    assert pay("good") == "expired"
    assert stock_and_money() == (3, "10.10", "0.00")


def test_an_erased_buyer_keeps_the_order_without_the_address() -> None:
    api.checkout("17", TWO_LAMPS)
    pay("good")
    assert page() == [("17", "25.00", "paid", "1 Main Street")]
    api.erase("ada")
    assert page() == [("17", "25.00", "paid", None)]
