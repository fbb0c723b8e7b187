"""Lets real processes of two releases share entities, and then finishes the upgrade.

They share snapshots, repairs, read models, transfers, checkouts over several types, request names, claims, tags, and
the records of exhausted jobs and of jobs that run in parts.

Usage: mixed_entities.py PREVIOUS_PROGRAM DIRECTORY_WITH_THE_PREVIOUS_PACKAGE CURRENT_PROGRAM
"""

import contextlib
import json
import os
import sqlite3
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import waltz
from waltz_testkit.nodes import Node
from waltz_testkit.waiting import until

# Each line of the input is a call.
SERVICE = """
import json, sys, waltz

class Account(waltz.Entity):
    kind = "account"
    def __init__(self): self.seats = []
    def apply(self, change): self.seats.append(change["seat"])
    def snapshot(self): return vars(self)
    def restore(self, snapshot): vars(self).update(snapshot)

with waltz.connect(sys.argv[1]) as client:
    accounts = client.entities(Account, 1, snapshots=1)
    for call, *arguments in map(json.loads, sys.stdin):
        if call == "add":
            change = {"seat": arguments[0], "padding": "x" * 100_000}
            accounts.decide("a", lambda _: ([change], None))
        else:
            accounts.repair("a", arguments[0], [{"seat": arguments[1]}], reason="a typo")
        seats = accounts.read("a").seats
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

# Changes are as in `BANK`. `lose` lets another program win its first attempts.
MARKET = """
import asyncio, contextlib, json, sqlite3, sys, tempfile, waltz

class Counter(waltz.Entity):
    total = 0
    def apply(self, change):
        assert change[1] == self.total, "a decision has seen another state"
        self.total += change[0]

TYPES = [type(kind, (Counter,), {"kind": kind}) for kind in ("listing", "till", "order")]

async def check_out(orders):
    marks = set()
    def buy(order):
        def decide(listing, till, placed, attached):
            marks.add(client.applied(0))
            if int(order) % 2:
                attached.tag(waltz.Lock("till", "tagged"))
                attached.tag(waltz.Lock("listing", "tagged"))
                attached.followed_by(waltz.Timer("expire", order).after(600))
            return [[[-1, listing.total]], [[3, till.total]], [[1, placed.total]]], {"order": order}
        entities = handles["listing"]["lamp"], handles["till"]["shop"], handles["order"][order]
        return client.decide_with(entities, decide, request=order, fingerprint=order, store_answer=True)
    assert await asyncio.gather(*map(buy, orders)) == [{"order": order} for order in orders]
    return len(orders) - len(marks)

async def add(kind, key, names):
    async def add_once(name):
        def decide(counter, attached):
            attached.once(name)
            return [[1, counter.total]], "added"
        try:
            return await handles[kind].decide_with(key, decide)
        except waltz.Repeated as repeat:
            return repeat.answer if repeat.has_answer else "repeated"
    return await asyncio.gather(*map(add_once, names))

async def lose(times):
    losses = iter(range(times))
    def decide(till):
        if next(losses, None) is not None:
            lock = waltz.Lock("till", "shop")
            rival.append(0, json.dumps([1, till.total]), event="till", append_locks=[lock], labels={"key.0": "shop"})
        return [[1, till.total]], None
    with waltz.connect(sys.argv[1]) as rival:
        await handles["till"].decide("shop", decide)

async def read(entities):
    return [(await handles[kind].read(key)).total for kind, key in entities]

async def project(entities):
    def model(of):
        insert = "INSERT INTO changes VALUES (?, ?, ?)"
        return waltz.ReadModel(of, lambda key, change, rows: rows.execute(insert, (of.kind, key, change[0])))
    with tempfile.TemporaryDirectory() as folder:
        models, table = model(TYPES[0]) + model(TYPES[1]) + model(TYPES[2]), "CREATE TABLE changes (kind, key, amount)"
        database = waltz.Database(lambda: sqlite3.connect(f"{folder}/db"), models, tables=[table])
        with contextlib.closing(database), waltz.connect(sys.argv[1], callbacks=database) as reader:
            reader.wait_applied(0, reader.end_of(0))
        with contextlib.closing(sqlite3.connect(f"{folder}/db")) as rows:
            query = "SELECT TOTAL(amount) FROM changes WHERE kind = ? AND key = ?"
            return [rows.execute(query, entity).fetchone()[0] for entity in entities]

async def main():
    global client, handles
    async with await waltz.connect_async(sys.argv[1]) as client:
        handles = {it.kind: client.entities(it, 1) for it in TYPES}
        for call, *arguments in map(json.loads, sys.stdin):
            print(json.dumps(await globals()[call](*arguments)), flush=True)

asyncio.run(main())
"""

# A job fails if its data or change is among those given to `start`. If `ends` is false, so does the end of an
# exhausted job.
JOBS = """
import json, sys, waltz

class Parcel(waltz.Entity):
    kind = "parcel"
    def apply(self, change): pass

def start(name, fails, options, ends=None, subscribes=False):
    def handle(job):
        subject = job.change() if subscribes else job.data.decode(errors="replace")
        if subject in fails:
            raise OSError("it fails")
        job.append(subject, event=name + "-done")
    def end(job, exhaustion):
        if not ends:
            raise OSError("it fails too")
        job.append(job.data, event=name + "-ended")
    options |= {"backoff": 0.1, "max_backoff": 0.1, "start": "beginning"}
    options |= {} if ends is None else {"on_exhausted": end}
    options |= {"entities": parcels} if subscribes else {}
    workers[name] = client.worker(name, **options)(handle)

def stop(name):
    workers.pop(name).close()

def pack(changes):
    parcels.decide("a", lambda _: (changes, None))

with waltz.connect(sys.argv[1]) as client:
    parcels, workers = client.entities(Parcel, 1), {}
    for call, *arguments in map(json.loads, sys.stdin):
        print(json.dumps(globals()[call](*arguments)), flush=True)
"""


class Account(waltz.Entity):
    kind = "account"


class Instance:
    def __init__(self, stack: contextlib.ExitStack, address: str, package: str | None, source: str = SERVICE) -> None:
        variables = os.environ | ({"PYTHONPATH": package} if package else {})
        command = [sys.executable, "-c", source, address]
        self._process = subprocess.Popen(command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        stack.enter_context(self._process)
        stack.callback(self.kill)

    def call(self, *words: object) -> Any:
        """Returns the program's answer. That of `SERVICE` is the entity's seats after the call."""
        assert self._process.stdin is not None and self._process.stdout is not None
        self._process.stdin.write(json.dumps(words).encode() + b"\n")
        self._process.stdin.flush()
        return json.loads(self._process.stdout.readline())

    def kill(self) -> None:
        self._process.kill()


def check_transfers(stack: contextlib.ExitStack, address: str, previous: str) -> None:
    """Both releases pay from one wallet at once, and append their overlapping decisions in atomic groups."""
    old, new = (Instance(stack, address, package, BANK) for package in (previous, None))
    payees = list("abcdefgh")
    pairs = [["payer", payee] for payee in payees]
    turns = 10
    shared = 0
    with ThreadPoolExecutor(2) as pool:
        for _ in range(turns):
            shared += sum(pool.map(lambda instance: instance.call("pay", pairs), (old, new)))
    assert shared > 0, "no decision has run on an uncommitted result"
    for instance in old, new, Instance(stack, address, previous, BANK):
        assert instance.call("read", ["payer", *payees]) == [-2 * turns * len(payees), *[2 * turns] * len(payees)]
        assert sorted(instance.call("project")) == sorted(2 * turns * pairs)
    print(f"{2 * turns * len(pairs)} transfers are shared, of which {shared} ran on uncommitted results")


def check_market(stack: contextlib.ExitStack, address: str, previous: str) -> None:
    """The releases take turns: one checks out over three types, while the other adds to the same till."""
    old, new = (Instance(stack, address, package, MARKET) for package in (previous, None))
    orders = list(map(str, range(40)))
    tips = [f"tip-{turn}" for turn in range(5)]
    shared = 0
    with ThreadPoolExecutor(1) as pool:
        for turn, tip in enumerate(tips):
            buyer, tipper = (old, new) if turn % 2 else (new, old)
            adding = pool.submit(tipper.call, "add", "till", "shop", [tip])
            shared += buyer.call("check_out", orders[8 * turn : 8 * turn + 8])
            assert adding.result() == ["added"]
    assert shared > 0, "no checkout has run on an uncommitted result"
    answers = ["repeated"] * len(tips) + [{"order": it} for it in orders]
    for instance in old, new:
        assert instance.call("add", "till", "shop", tips + orders) == answers

    with waltz.connect(address) as client:
        query = waltz.Match(["waltz-claim"], [waltz.Lock("till", "shop")])
        claims = len(client.history(0, query).transactions)
        for instance in new, old, new:
            instance.call("lose", 5)
            earlier, claims = claims, len(client.history(0, query).transactions)
            assert claims > earlier, "both releases have to claim"

    expected = {("listing", "lamp"): -40, ("till", "shop"): 3 * 40 + 5 + 3 * 6}
    expected |= {("listing", "tagged"): 0, ("till", "tagged"): 0} | {("order", it): 1 for it in orders}
    for instance in old, new, *(Instance(stack, address, package, MARKET) for package in (previous, None)):
        for call in "read", "project":
            assert instance.call(call, list(expected)) == list(expected.values()), call
    print(f"{len(orders)} checkouts and {claims} claims are shared; {shared} ran on uncommitted results")


class Jobs:
    """An instance of each release, and the commands of the previous one."""

    def __init__(self, stack: contextlib.ExitStack, address: str, old_program: str, previous: str) -> None:
        self.old, self.new = (Instance(stack, address, package, JOBS) for package in (previous, None))
        self.client = stack.enter_context(waltz.connect(address))
        self._program, self._address = old_program, address

    def command(self, *words: str) -> list[Any]:
        command = [self._program, "worker", *words, "--json", f"--server={self._address}"]
        return list(map(json.loads, subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout.splitlines()))

    def results(self, event: str) -> list[str]:
        return [it.data.decode() for it in self.client.history(0, waltz.Match([event])).transactions]


def check_exhausted_jobs(jobs: Jobs, name: str, first: Instance, second: Instance) -> None:
    """One release uses up the attempts of two jobs, and the other ends them without running their handler."""
    options = {"events": [f"{name}-due"], "attempts": 1}
    first.call("start", name, ["a", "b"], options, False)
    for data in "ab":
        jobs.client.append(0, data, event=f"{name}-due")
    until(lambda: str(jobs.command("jobs", name)).count("it fails too") == 2, "both jobs to be exhausted")
    first.call("stop", name)
    second.call("start", name, [], options, True)
    until(lambda: not jobs.command("jobs", name), "both jobs to end")
    assert (jobs.results(f"{name}-done"), sorted(jobs.results(f"{name}-ended"))) == ([], ["a", "b"])


def check_parts(jobs: Jobs, name: str, first: Instance, second: Instance) -> None:
    """One release parks the parcel's job at its second change, and the other continues there."""
    first.call("start", name, ["y"], {"attempts": 1}, None, True)
    until(lambda: jobs.command("parked", name), "the second part to be parked")
    first.call("stop", name)
    (job,) = jobs.command("parked", name)
    jobs.command("retry", name, job["job"])
    second.call("start", name, [], {}, None, True)
    until(lambda: not jobs.command("jobs", name), "the job to end")
    assert jobs.results(f"{name}-done") == ["x", "y", "z"]


def check_jobs(jobs: Jobs) -> None:
    jobs.old.call("pack", ["x", "y", "z"])
    for name, instances in ("upgraded", (jobs.old, jobs.new)), ("rolled-back", (jobs.new, jobs.old)):
        check_exhausted_jobs(jobs, f"pay-{name}", *instances)
        check_parts(jobs, f"ship-{name}", *instances)
    print("each release has ended the other's exhausted jobs, and has continued its job in parts")


def check_upgrade(stack: contextlib.ExitStack, folder: str, old_program: str, previous: str, program: str) -> None:
    """Both releases change an entity through a node of each release, until the upgrade is finished."""
    till = [["till", "shop"]]

    def add(instances: list[Instance], total: int) -> None:
        for number, instance in enumerate(instances):
            assert instance.call("add", "till", "shop", [f"{total}-{number}"]) == ["added"]
        for instance in *instances, Instance(stack, address, None, MARKET):
            assert instance.call("read", till) == [total]

    with Node(old_program, folder, name="upgraded") as node:
        address = node.address
        old, new = (Instance(stack, address, package, MARKET) for package in (previous, None))
        add([old, new], total=2)
    stack.enter_context(Node(program, folder, name="upgraded", listen=address))
    add([old, new], total=4)

    old.kill()
    upgrade = [program, "admin", "cluster", "upgrade", "--yes", f"--server={address}"]
    until(lambda: subprocess.run(upgrade, capture_output=True).returncode == 0, "the node to notice the kill")
    add([new], total=5)

    command = [sys.executable, "-c", MARKET, address]
    variables = os.environ | {"PYTHONPATH": previous}
    refused = subprocess.run(command, env=variables, input=json.dumps(["read", till]), capture_output=True, text=True)
    assert not refused.stdout and "no common protocol version" in refused.stderr, refused
    print("both releases change an entity until the upgrade is finished, after which the previous one is refused")


def check(stack: contextlib.ExitStack, old_program: str, previous: str, program: str) -> None:
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    address = stack.enter_context(Node(old_program, folder)).address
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
            assert instances[turn % 2].call("add", expected[-1]) == expected
        id = client.append(
            0, "{seat: 0}", event="account", append_locks=[waltz.Lock("account", "a")], labels={"key.0": "a"}
        )
        expected.append(len(expected))
        assert instances[deployment % 2].call("repair", id, expected[-1]) == expected
        client.flush()
    with contextlib.closing(sqlite3.connect(f"{folder}/db")) as rows:
        assert [seat for (seat,) in rows.execute("SELECT seat FROM seats ORDER BY rowid")] == expected
    snapshots = client.history(0, waltz.Match(["waltz-snapshot"])).transactions
    assert snapshots, "no instance has written a snapshot"
    print(f"{len(expected)} changes and {len(snapshots)} snapshots are shared, and the read model agrees")
    check_transfers(stack, address, previous)
    check_market(stack, address, previous)
    check_jobs(Jobs(stack, address, old_program, previous))
    check_upgrade(stack, folder, old_program, previous, program)


if __name__ == "__main__":
    with contextlib.ExitStack() as processes:
        check(processes, *sys.argv[1:])
