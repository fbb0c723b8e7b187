"""Three instances sell from a shared stock, and money and stock stay exact through kills of instances and nodes."""

import collections
import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

import waltz
from waltz_testkit.nodes import addresses_of, three_nodes
from waltz_testkit.waiting import until

from . import market
from .market import CENTS, INSTANCES, PRICES, STOCK, Market, Purchase

KILLS = 12
OUTCOMES_BETWEEN_KILLS = 60


class Instance:
    """A process of `market.py`. Its file of outcomes survives its restarts."""

    def __init__(self, nodes: str, number: int, folder: Path) -> None:
        self._outcomes = folder / f"outcomes-{number}"
        self._outcomes.touch()
        self._command = [sys.executable, market.__file__, nodes, str(number), str(self._outcomes)]
        self.start()

    def start(self) -> None:
        self._process = subprocess.Popen(self._command, stdin=subprocess.PIPE)

    def kill(self) -> None:
        with self._process:
            self._process.kill()

    def outcomes(self) -> list[list[str]]:
        return [line.split() for line in self._outcomes.read_text().splitlines()]

    def await_progress(self) -> None:
        def count() -> int:
            return self._outcomes.read_text().count("\n")

        goal = count() + OUTCOMES_BETWEEN_KILLS
        until(lambda: self._process.poll() is not None or count() >= goal, "more outcomes")
        assert self._process.poll() is None, "an instance has ended by itself"


@pytest.mark.long
def test_the_market_survives_kills_of_instances_and_nodes(waltz_program, tmp_path) -> None:
    with three_nodes(waltz_program, tmp_path, "--partitions=1") as nodes:
        addresses = addresses_of(nodes)
        with waltz.connect(addresses) as client:
            Market(client).open()
        with contextlib.ExitStack() as running:
            instances = []
            for number in range(INSTANCES):
                instances.append(Instance(addresses, number, tmp_path))
                running.callback(instances[-1].kill)
            for turn in range(KILLS):
                victim, survivor = instances[turn % INSTANCES], instances[(turn + 1) % INSTANCES]
                node = nodes[(turn + turn // 3) % 3]
                victim.await_progress()
                node.kill()
                survivor.await_progress()
                victim.kill()
                node.kill_and_restart()
                victim.start()
                survivor.await_progress()
        with waltz.connect(addresses) as client:
            serials = audit(Market(client))

    outcomes = [outcome for instance in instances for outcome in instance.outcomes()]
    # Stock and the buyers' money only decrease, so an order that was refused once can't be placed later.
    for order, outcome, detail in outcomes:
        assert serials.get(order) == (None if outcome == "refused" else int(detail)), (order, outcome, detail)
    sold = [order for order, outcome, _ in outcomes if outcome == "sold"]
    assert len(sold) == len(set(sold)), "two attempts at one order have both succeeded"
    seen = collections.Counter(detail if outcome == "refused" else outcome for _, outcome, detail in outcomes)
    assert seen.keys() == {"sold", "repeated", "stock", "money"}
    print(dict(seen))


def audit(market: Market) -> dict[str, int]:
    """Checks the log and the entities, and returns the serial number that each order has got."""
    # An append of a killed instance may still be in flight. After this one, it conflicts.
    market.wallets.decide("seller", lambda _: ([{"cents": 0}], None))
    log = list(market.client.feed(0, until_now=True))
    placements = [change for transaction in log for change in market.orders.changes(transaction)]
    serials = {order: change["serial"] for order, change in placements}
    assert len(serials) == len(placements), "an order was placed twice"

    stock, cents = dict(STOCK), dict(CENTS)
    for purchase in map(Purchase.drawn, serials):
        assert serials[purchase.order] == stock[purchase.item] > 0
        stock[purchase.item] -= 1
        cents[purchase.buyer] -= PRICES[purchase.item]
        cents["seller"] += PRICES[purchase.item]
    assert {item: market.listings.read(item).stock for item in STOCK} == stock
    assert {owner: market.wallets.read(owner).cents for owner in CENTS} == cents

    for handle, field in (market.listings, "units"), (market.wallets, "cents"):
        totals = collections.Counter()
        for key, change in (change for transaction in log for change in handle.changes(transaction)):
            assert change.get("saw", totals[key]) == totals[key], f"{change} was decided on a stale state of {key}"
            totals[key] += change[field]
    return serials
