"""What mypy accepts and refuses in decisions on entities. It reports each `type: ignore` that is not needed."""

from dataclasses import dataclass
from typing import Any, assert_type

import waltz


class Listing(waltz.Entity):
    stock = 0


class Wallet(waltz.Entity):
    name = ""


def buy(listing: Listing, wallet: Wallet) -> tuple[list[list[Any]], int]:
    return [[], []], listing.stock


def buy_with(listing: Listing, wallet: Wallet, attached: waltz.Attachments) -> tuple[list[list[Any]], str]:
    return [[], []], wallet.name


def blocking(client: waltz.Client) -> None:
    lamp, ada = client.entities(Listing, 1)["lamp"], client.entities(Wallet, 1)["ada"]
    assert_type(client.decide((lamp, ada), buy, request="17", fingerprint=b"", store_answer=True, timeout=1), int)
    assert_type(client.decide_with((lamp, ada), buy_with), str)
    assert_type(client.decide((ada,), lambda wallet: ([[]], wallet.name)), str)
    assert_type(client.decide((lamp, lamp, lamp, lamp, lamp, ada), lambda a, b, c, d, e, f: ([], f.name)), str)
    both = [lamp, ada]
    assert_type(client.decide(both, buy), int)

    client.decide((ada, lamp), buy)  # type: ignore[arg-type]
    client.decide((lamp, ada, ada), buy)  # type: ignore[arg-type]
    client.decide((lamp, ada), buy_with)  # type: ignore[arg-type]
    client.decide_with((lamp, ada), buy)  # type: ignore[arg-type]
    client.decide((lamp, ada), buy, request=17)  # type: ignore[call-overload]


async def with_asyncio(client: waltz.AsyncClient) -> None:
    lamp, ada = client.entities(Listing, 1)["lamp"], client.entities(Wallet, 1)["ada"]
    assert_type(await client.decide((lamp, ada), buy, request="17"), int)
    assert_type(await client.decide_with((lamp, ada), buy_with), str)
    assert_type(await client.decide_with([lamp, ada], buy_with), str)

    await client.decide((ada, lamp), buy)  # type: ignore[arg-type]
    await client.decide_with((ada, lamp), buy_with)  # type: ignore[arg-type]


@dataclass
class Placed:
    units: int


@dataclass
class Paid:
    cents: int


@dataclass
class Sold:
    units: int


@dataclass
class Order(waltz.Entity[Placed | Paid]):
    paid: int = 0

    def apply(self, change: Placed | Paid) -> None: ...

    @staticmethod
    def upcasts() -> list[waltz.Upcast[Placed | Paid]]:
        return [
            waltz.upcast(int, Paid, name="Charged"),
            waltz.upcast_untyped(int, lambda cents: Paid(cents) if cents else None),
            waltz.upcast(int, Sold, name="Bought"),  # type: ignore[arg-type]
        ]


class Stock(waltz.Entity[Sold]):
    def apply(self, change: Paid) -> None: ...  # type: ignore[override]


def pay(order: Order) -> tuple[list[Paid], int]:
    return [Paid(5)], order.paid


def sell(order: Order) -> tuple[list[Sold], int]:
    return [Sold(1)], order.paid


def check_out(stock: Stock, order: Order) -> tuple[tuple[list[Sold], list[Placed]], int]:
    return ([Sold(1)], [Placed(1)]), order.paid


def swap(stock: Stock, order: Order) -> tuple[tuple[list[Placed], list[Sold]], int]:
    return ([Placed(1)], [Sold(1)]), order.paid


def declared_changes(client: waltz.Client, transaction: waltz.Transaction, job: waltz.Job) -> None:
    orders, stocks = client.entities(Order, 1, snapshots=True), client.entities(Stock, 1)
    assert_type(orders.decide("17", pay), int)
    assert_type(orders.within(job).decide("17", lambda order: ([Placed(1), Paid(5)], order.paid)), int)
    assert_type(orders.decide_together(["17"], lambda order: ([[Paid(5)]], 1)), int)
    assert_type(orders.decide_with("17", lambda order, attached: ([Paid(5)], 1)), int)
    assert_type(orders.changes(transaction), list[tuple[str, Placed | Paid]])
    assert_type(orders.wait_until("17", lambda order: order.paid > 0, timeout=1), Order)
    assert_type(client.decide((stocks["lamp"], orders["17"]), check_out), int)
    assert_type(client.decide((stocks["lamp"], orders["17"]), lambda stock, order: (([], [Paid(5)]), order.paid)), int)
    orders.repair("17", 0, [Paid(5)], reason="")

    orders.decide("17", sell)  # type: ignore[arg-type]
    orders.decide("17", lambda order: ([{"Paid": 5}], None))  # type: ignore[list-item]
    orders.decide_together(["17"], lambda order: ([[Sold(1)]], 1))  # type: ignore[list-item]
    orders.repair("17", 0, [Sold(1)], reason="")  # type: ignore[list-item]
    client.decide((stocks["lamp"], orders["17"]), swap)  # type: ignore[arg-type]


async def declared_changes_with_asyncio(client: waltz.AsyncClient) -> None:
    orders, stocks = client.entities(Order, 1), client.entities(Stock, 1)
    assert_type(await orders.decide("17", pay), int)
    assert_type(await orders.wait_until("17", lambda order: order.paid > 0, timeout=1), Order)
    assert_type(await client.decide((stocks["lamp"], orders["17"]), check_out), int)

    await orders.decide("17", sell)  # type: ignore[arg-type]
    await client.decide((stocks["lamp"], orders["17"]), swap)  # type: ignore[arg-type]
