"""Reads and decisions on entities."""

import asyncio
import functools
import json
from dataclasses import dataclass
from decimal import Decimal

from appends import in_tasks
from http_caller import Http
from logs import new_log, stored
from measuring import children_time, nothing, row, timed
from processes import node

import waltz


@dataclass
class Account(waltz.Entity):
    kind = "account"
    cents: int = 0

    def apply(self, change: int) -> None:
        self.cents += change


@row("py-entity-fold", 200_000)
def py_entity_fold(count):
    """What a program would do without entities: read a feed, and parse and apply each change."""
    with node().connect(stored("one-account", count)) as client, timed(count) as cost:
        account = Account()
        for transaction in client.feed(0, until_now=True):
            account.apply(json.loads(transaction.data))
    return cost


@row("py-entity-long", 200_000, "py-entity-fold")
def py_entity_long(count):
    with node().connect(stored("one-account", count)) as client, timed(count) as cost:
        assert client.entities(Account, 1).read("a0").cents == count
    return cost


@row("py-entity-first", 2000, "py-history")
def py_entity_first(keys):
    with node().connect(stored("changes", 100 * keys)) as client:
        accounts = client.entities(Account, 1)
        with timed(20 * keys) as cost:
            for key in range(keys):
                assert accounts.read(f"a{key}").cents == 20
    return cost


@row("py-end-of", 3000, unit="call")
def py_end_of(count):
    with node().connect(stored("changes", 20_000)) as client, timed(count) as cost:
        for _ in range(count):
            client.end_of(0)
    return cost


@row("py-entity-cached", 3000, "py-end-of", unit="call")
def py_entity_cached(count):
    with node().connect(stored("changes", 20_000)) as client:
        accounts = client.entities(Account, 1)
        with timed(count) as cost:
            for _ in range(count):
                accounts.read("a0")
    return cost


@dataclass(frozen=True)
class Paid:
    price: Decimal


@dataclass
class Wallet(waltz.Entity[Paid]):
    kind = "wallet"
    total: Decimal = Decimal(0)

    def apply(self, change: Paid) -> None:
        self.total += change.price


def decide_plain(_, accounts, wallets, number):
    return accounts.decide(f"a{number % 200}", lambda _: ([1], None))


def decide_named(_, accounts, wallets, number):
    return accounts.decide(f"a{number % 200}", lambda _: ([1], None), request=f"request-{number}")


def decide_typed(_, accounts, wallets, number):
    return wallets.decide(f"a{number % 200}", lambda _: ([Paid(Decimal("12.50"))], None))


def decide_two_types(client, accounts, wallets, number):
    both = accounts[f"a{number % 200}"], wallets[f"a{number % 200}"]
    return client.decide(both, lambda account, wallet: ([[1], [Paid(Decimal("12.50"))]], None))


@row("asyncio-decide-64", 20_000, "asyncio-submit-64", unit="call", decide=decide_plain)
@row("asyncio-decide-64-named", 20_000, "asyncio-decide-64", unit="call", decide=decide_named)
@row("asyncio-decide-64-typed", 20_000, "asyncio-decide-64", unit="call", decide=decide_typed)
@row("asyncio-decide-64-two-types", 20_000, "asyncio-decide-64", unit="call", decide=decide_two_types)
async def asyncio_decide(count, decide):
    async with await waltz.connect_async(node().address, log=new_log()) as client:
        call = functools.partial(decide, client, client.entities(Account, 1), client.entities(Wallet, 1))
        with timed(count) as cost:
            await in_tasks(64, count, call)
    return cost


@functools.cache
def decided(keys: int) -> str:
    """A log with 20 decisions for each account."""
    log = new_log()

    async def decide_all():
        async with await waltz.connect_async(node().address, log=log) as client:
            accounts = client.entities(Account, 1)
            for _ in range(20):
                await in_tasks(4, keys, lambda key: accounts.decide(f"a{key}", lambda _: ([1], None)))

    asyncio.run(decide_all())
    return log


@row("http-entity-changes", 500, "py-history")
def http_entity_changes(keys):
    with Http(decided(keys)) as caller, timed(20 * keys, nothing) as cost:
        for key in range(keys):
            assert caller.ask(f"/entities/changes?kind=account&key=a{key}").count(b'"changes":[1]') == 20
    return cost


@row("http-entity-append", 500, "http-append-1", unit="call")
def http_entity_append(count):
    with Http(decided(10)) as caller:
        path = "/entities/changes?kind=account&key=a0"
        version = json.loads(caller.ask(path))["version"]
        with timed(count, nothing) as cost:
            for _ in range(count):
                caller.send(path, b'{"changes": [1]}', f'If-Match: "{version}"\r\n')
                version = json.loads(caller.receive())["version"]
    return cost


@row("cli-entity-show", 50, "cli-start-status", unit="start")
def cli_entity_show(count):
    log = decided(50)
    with timed(count, children_time) as cost:
        for key in range(count):
            node().command("entity", "show", "account", f"a{key % 50}", "--log", log)
    return cost
