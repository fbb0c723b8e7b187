"""Lets real processes of two releases share entities, with snapshots, a repair, a read model and transfers.

Usage: mixed_entities.py WALTZ_PROGRAM DIRECTORY_WITH_THE_PREVIOUS_PACKAGE
"""

import contextlib
import json
import os
import re
import sqlite3
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import waltz

# Each line of the input is a call. The snapshot code of `Show` turns the keys of its seats into strings.
SERVICE = """
import json, sys, waltz

class Account(waltz.Entity):
    kind = "account"
    def __init__(self): self.seats = []
    def apply(self, change): self.seats.append(change["seat"])
    def snapshot(self): return vars(self)
    def restore(self, snapshot): vars(self).update(snapshot)

class Show(Account):
    kind = "show"
    def __init__(self): self.seats = {}
    def apply(self, change): self.seats[change["seat"]] = "sold"

with waltz.connect(sys.argv[1]) as client:
    handles = {it.kind: client.entities(it, 1, snapshots=1) for it in (Account, Show)}
    for kind, call, *arguments in map(json.loads, sys.stdin):
        if call == "add":
            change = {"seat": arguments[0], "padding": "x" * 100_000}
            handles[kind].decide("a", lambda _: ([change], None))
        elif call == "repair":
            handles[kind].repair("a", arguments[0], [{"seat": arguments[1]}], reason="a typo")
        seats = list(handles[kind].read("a").seats)
        client.flush()
        print(json.dumps(seats), flush=True)
"""

# Each change is an amount and the balance that its decision saw. `pay` returns how many of its decisions ran on the
# uncommitted result of another. `project` reads the log like a released projection, by the labels `key.0` and `key.1`.
BANK = """
import asyncio, json, sys, waltz

class Wallet(waltz.Entity):
    kind = "wallet"
    def __init__(self): self.cents = 0
    def apply(self, change):
        assert change[1] == self.cents, "a decision has seen another state"
        self.cents += change[0]

async def pay(client, wallets, pairs):
    marks = {}
    def transfer(number, payer, payee):
        marks[number] = client.applied(0)
        return [[[-1, payer.cents]], [[1, payee.cents]]], None
    calls = [wallets.decide_together(it, lambda *both, n=n: transfer(n, *both)) for n, it in enumerate(pairs)]
    await asyncio.gather(*calls)
    return len(marks) - len(set(marks.values()))

async def project(client, wallets):
    pairs = []
    for it in (await client.history(0, waltz.Match(["wallet"]))).transactions:
        pairs.append([it.labels["key.0"], it.labels["key.1"]])
        assert len(it.labels) == 2 and not it.group_continues, it
        changes = [(key, change[0]) for key, change in wallets.changes(it)]
        assert changes == [(pairs[-1][0], -1), (pairs[-1][1], 1)], changes
    return pairs

async def read(client, wallets, keys):
    return [(await wallets.read(key)).cents for key in keys]

async def main():
    async with await waltz.connect_async(sys.argv[1]) as client:
        wallets = client.entities(Wallet, 1)
        for call, *arguments in map(json.loads, sys.stdin):
            print(json.dumps(await globals()[call](client, wallets, *arguments)), flush=True)

asyncio.run(main())
"""


class Account(waltz.Entity):
    kind = "account"


class Instance:
    def __init__(self, stack: contextlib.ExitStack, address: str, package: str | None, source: str = SERVICE) -> None:
        variables = os.environ | ({"PYTHONPATH": package} if package else {})
        command = [sys.executable, "-c", source, address]
        self._process = subprocess.Popen(command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        stack.enter_context(self._process)
        stack.callback(self._process.kill)

    def call(self, *words: object) -> Any:
        """Returns the program's answer. That of `SERVICE` is the entity's seats after the call."""
        assert self._process.stdin is not None and self._process.stdout is not None
        self._process.stdin.write(json.dumps(words).encode() + b"\n")
        self._process.stdin.flush()
        return json.loads(self._process.stdout.readline())


def check_transfers(stack: contextlib.ExitStack, address: str, previous: str) -> None:
    """Both releases pay from one wallet at once. This release appends its overlapping decisions in atomic groups."""
    old, new = (Instance(stack, address, package, BANK) for package in (previous, None))
    payees = list("abcdefgh")
    pairs = [["payer", payee] for payee in payees]
    turns = 10
    shared = 0
    with ThreadPoolExecutor(2) as pool:
        for _ in range(turns):
            _, sharing = pool.map(lambda instance: instance.call("pay", pairs), (old, new))
            shared += sharing
    assert shared > 0, "no decision has run on an uncommitted result"
    for instance in old, new, Instance(stack, address, previous, BANK):
        assert instance.call("read", ["payer", *payees]) == [-2 * turns * len(payees), *[2 * turns] * len(payees)]
        assert sorted(instance.call("project")) == sorted(2 * turns * pairs)
    print(f"{2 * turns * len(pairs)} transfers are shared, of which {shared} ran on uncommitted results")


def check(stack: contextlib.ExitStack, program: str, previous: str) -> None:
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    node = subprocess.Popen([program, "serve", "--listen=0", f"--data={folder}/data"], stdout=subprocess.PIPE)
    stack.enter_context(node)
    stack.callback(node.kill)
    assert node.stdout is not None
    address = re.findall(r"127\.0\.0\.1:\d+", node.stdout.readline().decode())[0]
    read_model = waltz.ReadModel(
        Account, lambda _, it, rows: rows.execute("INSERT INTO seats VALUES (?)", (it["seat"],))
    )
    database = waltz.Database(lambda: sqlite3.connect(f"{folder}/db"), read_model, tables=["CREATE TABLE seats (seat)"])
    stack.callback(database.close)
    client = stack.enter_context(waltz.connect(address, callbacks=database))

    expected: list[int] = []
    for deployment in range(4):
        instances = [Instance(stack, address, package) for package in (previous, None)]
        for turn in range(8):
            expected.append(len(expected))
            assert instances[turn % 2].call("account", "add", expected[-1]) == expected
        id = client.append(0, "{seat: 0}", append_locks=[waltz.Lock("account", "a")], labels={"key.0": "a"})
        expected.append(len(expected))
        assert instances[deployment % 2].call("account", "repair", id, expected[-1]) == expected
        client.flush()
    with contextlib.closing(sqlite3.connect(f"{folder}/db")) as rows:
        assert [seat for (seat,) in rows.execute("SELECT seat FROM seats ORDER BY rowid")] == expected
    snapshots = client.history(0, waltz.Match(["waltz-snapshot"])).transactions
    assert any("fields" in it.labels for it in snapshots), "this release has written no snapshot"

    old = Instance(stack, address, previous)
    for seat in range(4):
        old.call("show", "add", seat)
    assert Instance(stack, address, None).call("show", "read") == [0, 1, 2, 3], "a faulty snapshot was used"
    print(f"{len(expected)} changes and {len(snapshots)} snapshots are shared, and the read model agrees")
    check_transfers(stack, address, previous)


if __name__ == "__main__":
    with contextlib.ExitStack() as processes:
        check(processes, *sys.argv[1:])
