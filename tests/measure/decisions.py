"""Measures the cost of a request name, of several types in one decision, and of typed changes, in Python with asyncio.

    bindings/test build
    cargo build --release -p waltz-server
    bindings/target/venv/bin/python tests/measure/decisions.py

Each row compares two ways to make the same call on one node. The ways take turns, and each figure is a median. In the
end, the balances have to add up to the answered calls.
"""

import argparse
import asyncio
import random
import statistics
import sys
import tempfile
import time
import uuid
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any

import waltz
from waltz_testkit.nodes import Node

ROOT = Path(__file__).resolve().parents[2]
KEYS = 1000
LOADS = {"1 caller": (1, KEYS), "16 callers": (16, KEYS), "256 callers": (256, KEYS), "16 callers, one key": (16, 1)}
"""The number of callers and of keys."""

Way = Callable[[int], Awaitable[object]]
"""Makes one call on a key."""


class Wallet(waltz.Entity):
    kind = "wallet"

    def __init__(self) -> None:
        self.total = 0

    def apply(self, change: Any) -> None:
        self.total += change


class Listing(Wallet):
    kind = "listing"


class Order(Wallet):
    kind = "order"


class Account(Wallet):
    kind = "account"

    def apply(self, change: Any) -> None:
        self.total += change["Paid"]["units"]


@dataclass(frozen=True)
class Paid:
    units: int
    price: Decimal
    note: str | None = None


@dataclass
class TypedAccount(waltz.Entity[Paid]):
    kind = "typed-account"
    total: int = 0

    def apply(self, change: Paid) -> None:
        self.total += change.units


def pay(account: Account) -> tuple[list[Any], int]:
    return [{"Paid": {"units": 1, "price": "12.50", "note": None}}], account.total + 1


def pay_typed(account: TypedAccount) -> tuple[list[Paid], int]:
    return [Paid(1, Decimal("12.50"))], account.total + 1


def book(wallet: Wallet) -> tuple[list[Any], int]:
    return [1], wallet.total + 1


def check_out(listing: Wallet, wallet: Wallet, order: Wallet) -> tuple[list[list[Any]], None]:
    return [[0], [1], [0]], None


class Shop:
    def __init__(self, client: waltz.AsyncClient) -> None:
        self.calls = 0
        self._client = client
        self._listings = client.entities(Listing, 1)
        self._wallets = client.entities(Wallet, 1)
        self._orders = client.entities(Order, 1)
        self._accounts = client.entities(Account, 1)
        self._typed_accounts = client.entities(TypedAccount, 1)

    def unnamed(self, key: int) -> Awaitable[object]:
        return self._wallets.decide(str(key), book)

    def named(self, key: int) -> Awaitable[object]:
        return self._wallets.decide(str(key), book, request=uuid.uuid4().hex)

    def one_type(self, key: int) -> Awaitable[object]:
        wallets = self._wallets
        return self._client.decide((wallets[f"l{key}"], wallets[str(key)], wallets[f"o{key}"]), check_out)

    def three_types(self, key: int) -> Awaitable[object]:
        entities = self._listings[f"l{key}"], self._wallets[str(key)], self._orders[f"o{key}"]
        return self._client.decide(entities, check_out)

    def untyped(self, key: int) -> Awaitable[object]:
        return self._accounts.decide(str(key), pay)

    def typed(self, key: int) -> Awaitable[object]:
        return self._typed_accounts.decide(str(key), pay_typed)

    async def load_all(self) -> None:
        for way in self.one_type, self.three_types, self.untyped, self.typed:
            await asyncio.gather(*map(way, range(KEYS)))
            self.calls += KEYS

    async def rate(self, way: Way, callers: int, keys: int, seconds: float) -> float:
        began, before = time.monotonic(), self.calls

        async def keep_calling() -> None:
            while time.monotonic() < began + seconds:
                await way(random.randrange(keys))
                self.calls += 1

        await asyncio.gather(*(keep_calling() for _ in range(callers)))
        return (self.calls - before) / (time.monotonic() - began)

    async def total(self) -> int:
        handles: list[waltz.AsyncEntities[Any]] = [self._wallets, self._accounts, self._typed_accounts]
        return sum([(await handle.read(str(key))).total for handle in handles for key in range(KEYS)])


async def compare(address: str, rounds: int, seconds: float) -> None:
    async with await waltz.connect_async(address) as client:
        shop = Shop(client)
        await shop.load_all()
        pairs = [
            ("unnamed", shop.unnamed, "named", shop.named),
            ("one type", shop.one_type, "three types", shop.three_types),
            ("untyped", shop.untyped, "typed", shop.typed),
        ]
        for base_title, base, title, way in pairs:
            print(f"\n| calls a second | {base_title} | {title} | ratio |\n|---|---|---|---|")
            for load, (callers, keys) in LOADS.items():
                rates = [[await shop.rate(it, callers, keys, seconds) for it in (base, way)] for _ in range(rounds)]
                first, second = (statistics.median(column) for column in zip(*rates, strict=True))
                ratio = statistics.median(other / one for one, other in rates)
                print(f"| {load} | {first:,.0f} | {second:,.0f} | {ratio:.2f} |", flush=True)
        if (total := await shop.total()) != shop.calls:
            sys.exit(f"{shop.calls} calls were answered, but the entities have {total}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", type=Path, default=ROOT / "target/release/waltz")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1, help="of one way in one round")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, Node(given.program, folder) as node:
        asyncio.run(compare(node.address, given.rounds, given.seconds))


if __name__ == "__main__":
    main()
