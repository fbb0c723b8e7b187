"""Deploys a release that renames `Placed.units` and adds `Confirmed.carrier`, while buyers shop and instances die."""

import itertools
import os
import random
import threading
from collections import Counter, defaultdict
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from decimal import Decimal
from functools import partial
from pathlib import Path

import pytest

from waltz_testkit.waiting import until

from .deployment import SOURCE, Deployment, deploy
from .provider import Provider

IS_LONG = os.environ.get("WALTZ_TEST_LONG") == "1"
PRICES = {"lamp": Decimal("12.50"), "bulb": Decimal("0.10")}
STOCK = 10**6
DEPOSIT = Decimal("7.07")
CARDS = ["good", "flaky", None, "good", "declined", "good", "broken"]
SHOPPERS = 8
PURCHASES_PER_STEP = 60
ROWS = "SELECT * FROM orders ORDER BY id"
REBUILD = "from marketplace import service as it; it.create_tables(); it.service.replay()"


@dataclass
class Purchase:
    """A checkout that the service has acknowledged, and the status that it has reported for the payment."""

    buyer: str
    item: str
    units: int
    prepaid: Decimal
    card: str | None
    status: str = "expired"

    @property
    def total(self) -> Decimal:
        return PRICES[self.item] * self.units


class Load:
    """Each buyer makes a deposit and three purchases. Then every second buyer is erased.

    The purchases are rationed, so that a slow machine does not get more of them.
    """

    def __init__(self, site: Deployment) -> None:
        self.purchases: dict[str, Purchase] = {}
        self.erased: set[str] = set()
        self._site = site
        self._buyers = itertools.count()
        self._steps = 0
        self._ration = threading.Semaphore(0)
        self._stop = threading.Event()
        self._threads = ThreadPoolExecutor(SHOPPERS)
        self._shoppers: list[Future[None]] = []

    def __enter__(self) -> Load:
        self._shoppers = [self._threads.submit(self._shop) for _ in range(SHOPPERS)]
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._ration.release(3 * SHOPPERS)
        self._threads.shutdown()
        for shopper in self._shoppers:
            shopper.result()

    def step(self) -> None:
        """Allows more purchases, and returns when half of them are made, so that the others are in flight."""
        self._steps += 1
        self._ration.release(PURCHASES_PER_STEP)
        goal = (self._steps - 0.5) * PURCHASES_PER_STEP
        until(lambda: len(self.purchases) >= goal or any(it.done() for it in self._shoppers), "purchases")
        assert len(self.purchases) >= goal

    def _shop(self) -> None:
        while not self._stop.is_set():
            number = next(self._buyers)
            buyer = f"buyer-{number}"
            self._site.ok("PUT", f"/wallets/{buyer}/deposits/1", amount=str(DEPOSIT))
            for order in range(3 * number, 3 * number + 3):
                self._ration.acquire()
                self._buy(str(order), buyer, CARDS[order % len(CARDS)])
            if number % 2:
                self._site.ok("DELETE", f"/buyers/{buyer}")
                self.erased.add(buyer)

    def _buy(self, id: str, buyer: str, card: str | None) -> None:
        item, units = random.choice(list(PRICES)), random.randint(1, 3)
        order = self._site.ok("PUT", f"/orders/{id}", buyer=buyer, item=item, units=units)
        purchase = self.purchases[id] = Purchase(buyer, item, units, Decimal(order["prepaid"]), card)
        if card:
            # Only the last release takes a carrier.
            answer = self._site.ok("PUT", f"/orders/{id}/payment", card=card, address=f"{id} Road", carrier="post")
            purchase.status = answer["status"]


@pytest.mark.skipif(not IS_LONG, reason="it runs with WALTZ_TEST_LONG=1")
@pytest.mark.parametrize("skips_first_step", [False, True])
def test_a_deployment_with_kills_loses_nothing(tmp_path: Path, provider: Provider, skips_first_step: bool) -> None:
    """Without its first step, a deployment has old instances that meet changes which they can't read."""
    with deploy(tmp_path) as site:
        reading = site.patched(SOURCE.parent, "1-read-both.patch")
        writing = site.patched(reading, "2-write-new.patch")
        site.variables["SECONDS_TO_CONFIRM"] = "2"
        site.start(SOURCE.parent, count=2)
        for item, price in PRICES.items():
            site.ok("PUT", f"/listings/{item}", seller="seller", price=str(price), units=STOCK)

        with Load(site) as load:
            load.step()
            site.sql("rows", "ALTER TABLE orders ADD COLUMN carrier VARCHAR")
            for release in [writing] if skips_first_step else [reading, writing]:
                for kill in range(6):
                    site.start(release)
                    load.step()
                    site.kill_oldest()
                    if kill == 3:
                        site.node.kill_and_restart()
            load.step()

        check_rows(site, load, writing)
        check_stock_and_money(site, load, provider)
        jobs = partial(site.waltz, "worker", "jobs", "--log=marketplace", "--json")
        until(lambda: not jobs("charge") and not jobs("expire"), "the end of every job")
        log = site.waltz("feed", "--log=marketplace", "--all", "--data")
        assert "Placed.v2" in log and "Road" not in log


def check_rows(site: Deployment, load: Load, release: Path) -> None:
    statuses = {id: purchase.status for id, purchase in load.purchases.items()}
    until(lambda: {row["id"]: row["status"] for row in site.sql("rows", ROWS)} == statuses, "the end of every order")
    rows = site.sql("rows", ROWS)
    for row in rows:
        it = load.purchases[row["id"]]
        address = None if it.status == "expired" or it.buyer in load.erased else f"{row['id']} Road"
        assert (row["buyer"], row["item"], row["units"], row["total"]) == (it.buyer, it.item, it.units, it.total)
        assert row["address"] == address
        is_paid = it.card in ("good", "flaky") or it.prepaid == it.total
        assert it.status in ("expired", "paid" if is_paid else "refunded")
    assert set(statuses.values()) == {"paid", "refunded", "expired"}
    assert {row["carrier"] for row in rows if row["status"] == "paid"} == {None, "post"}

    site.python(release, "-c", REBUILD, DATABASE_URL=site.create_database("rebuilt"))
    assert site.sql("rebuilt", ROWS) == rows


def check_stock_and_money(site: Deployment, load: Load, provider: Provider) -> None:
    paid = {id: it for id, it in load.purchases.items() if it.status == "paid"}
    sold = Counter[str]()
    balances = defaultdict(Decimal, {it.buyer: DEPOSIT for it in load.purchases.values()})
    for it in paid.values():
        sold[it.item] += it.units
        balances[it.buyer] -= it.prepaid
        balances["seller"] += it.total
    assert {item: STOCK - site.ok("GET", f"/listings/{item}")["stock"] for item in PRICES} == sold
    assert {owner: Decimal(site.ok("GET", f"/wallets/{owner}")["balance"]) for owner in balances} == balances
    assert min(balances.values()) >= 0
    assert provider.charges() == sorted((id, it.total - it.prepaid) for id, it in paid.items() if it.total > it.prepaid)
