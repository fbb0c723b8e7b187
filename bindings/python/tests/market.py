"""A marketplace on three types of entities. As a program, it is one instance of `test_market_storm.py`.

Usage: market.py NODES INSTANCE FILE. It appends the outcome of each checkout to the file, until its input is closed.
"""

import itertools
import os
import random
import sys
import threading
import traceback
from pathlib import Path
from typing import Any, NamedTuple

import waltz

STOCK = {"lamp": 10**6, "chair": 10**6, "vase": 20}
PRICES = {"lamp": 3, "chair": 7, "vase": 5}
CENTS = {"ada": 10**8, "bo": 10**8, "cy": 100, "seller": 0}
INSTANCES = 3
SERIES = 2 * INSTANCES


class SoldOut(Exception):
    pass


class Overdraft(Exception):
    pass


class Listing(waltz.Entity):
    kind = "listing"
    stock = 0

    def apply(self, change: Any) -> None:
        self.stock += change["units"]


class Wallet(waltz.Entity):
    kind = "wallet"
    cents = 0

    def apply(self, change: Any) -> None:
        self.cents += change["cents"]
        if self.cents < 0:
            raise Overdraft(f"{-self.cents} cents are missing")


class Order(waltz.Entity):
    kind = "order"
    placements = 0

    def apply(self, change: Any) -> None:
        self.placements += 1


class Purchase(NamedTuple):
    order: str
    item: str
    buyer: str

    @classmethod
    def drawn(cls, order: str) -> Purchase:
        """Every process draws the same purchase for an order."""
        draws = random.Random(order)
        return cls(order, draws.choice(list(STOCK)), draws.choice(["ada", "bo", "cy"]))

    def checkout(self, listing: Listing, buyer: Wallet, seller: Wallet, _: Order) -> tuple[list[list[Any]], int]:
        """Returns the unit's serial number. Only the request name keeps an order from being placed twice."""
        if listing.stock == 0:
            raise SoldOut(self.item)
        price = PRICES[self.item]
        return [
            [{"units": -1, "order": self.order, "saw": listing.stock}],
            [{"cents": -price, "order": self.order, "saw": buyer.cents}],
            [{"cents": price, "order": self.order, "saw": seller.cents}],
            [{"serial": listing.stock}],
        ], listing.stock


class Market:
    def __init__(self, client: waltz.Client) -> None:
        self.client = client
        self.listings = client.entities(Listing, 1)
        self.wallets = client.entities(Wallet, 1)
        self.orders = client.entities(Order, 1)

    def open(self) -> None:
        entities: list[waltz.EntityRef[Any]] = [self.listings[it] for it in STOCK]
        entities += [self.wallets[it] for it in CENTS]
        changes = [[{"units": it}] for it in STOCK.values()] + [[{"cents": it}] for it in CENTS.values()]
        self.client.decide(entities, lambda *_: (changes, None))

    def entities(
        self, it: Purchase
    ) -> tuple[waltz.EntityRef[Listing], waltz.EntityRef[Wallet], waltz.EntityRef[Wallet], waltz.EntityRef[Order]]:
        return self.listings[it.item], self.wallets[it.buyer], self.wallets["seller"], self.orders[it.order]

    def buy(self, it: Purchase) -> int:
        entities = self.entities(it)
        return self.client.decide(entities, it.checkout, request=it.order, fingerprint=repr(it), store_answer=True)


def outcome_of(market: Market, order: str) -> str:
    while True:
        try:
            return f"sold {market.buy(Purchase.drawn(order))}"
        except waltz.Repeated as repeated:
            return f"repeated {repeated.answer}"
        except SoldOut:
            return "refused stock"
        except ValueError as error:
            assert isinstance(error.__cause__, Overdraft)
            return "refused money"
        except waltz.InDoubt, waltz.Unavailable:
            continue


def keep_buying(market: Market, series: int, outcomes: Path) -> None:
    """After a restart, it first repeats the last order whose outcome it has written."""
    try:
        done = {line.split()[0] for line in outcomes.read_text().splitlines()}
        count = sum(order.startswith(f"{series}-") for order in done)
        # A kill can't cut a single write.
        with outcomes.open("ab", buffering=0) as file:
            for number in itertools.count(max(0, count - 1)):
                order = f"{series}-{number}"
                file.write(f"{order} {outcome_of(market, order)}\n".encode())
    except BaseException:
        traceback.print_exc()
        os._exit(1)


def main(nodes: str, instance: str, outcomes: str) -> None:
    """Two instances work on each series of orders, so that they also race with the same request names."""
    market = Market(waltz.connect(nodes))
    for series in range(SERIES):
        if series % INSTANCES != int(instance):
            threading.Thread(target=keep_buying, args=[market, series, Path(outcomes)], daemon=True).start()
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
