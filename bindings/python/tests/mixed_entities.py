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

# Changes are as in `BANK`. Only this release can run `check_out`. `lose` lets another program win its first attempts.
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
            return getattr(repeat, "answer", "repeated")
    return await asyncio.gather(*map(add_once, names))

async def lose(times):
    losses = iter(range(times))
    def decide(till):
        if next(losses, None) is not None:
            lock = waltz.Lock("till", "shop")
            rival.append(0, json.dumps([1, till.total]), append_locks=[lock], labels={"key.0": "shop"})
        return [[1, till.total]], None
    with waltz.connect(sys.argv[1]) as rival:
        await handles["till"].decide("shop", decide)

async def read(entities):
    try:
        return [(await handles[kind].read(key)).total for kind, key in entities]
    except waltz.Unreadable as blocked:
        return {"unreadable": blocked.id}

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

# A job fails if its data or change is among those given to `start`. Only this release has `ends` and `subscribes`.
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
    try:
        workers[name] = client.worker(name, **options)(handle)
    except ValueError as refusal:
        return str(refusal)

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


def check_market(stack: contextlib.ExitStack, address: str, previous: str) -> None:
    """This release checks out over three types, while the previous one adds to the same till."""
    old, new = (Instance(stack, address, package, MARKET) for package in (previous, None))
    orders = list(map(str, range(40)))
    shared = 0
    with ThreadPoolExecutor(1) as pool:
        for first in range(0, len(orders), 8):
            adding = pool.submit(old.call, "add", "till", "shop", [f"tip-{first}"])
            shared += new.call("check_out", orders[first : first + 8])
            assert adding.result() == ["added"]
    assert shared > 0, "no checkout has run on an uncommitted result"
    assert old.call("add", "till", "shop", orders) == ["repeated"] * len(orders)
    assert new.call("add", "till", "shop", ["tip-0", *orders]) == ["repeated", *({"order": it} for it in orders)]

    for instance in new, old, new:
        instance.call("lose", 5)
    with waltz.connect(address) as client:
        claims = client.history(0, waltz.Match(["waltz-claim"], [waltz.Lock("till", "shop")])).transactions
    assert {"lease" in it.labels for it in claims} == {False, True}, "both releases have to claim"

    expected = {("listing", "lamp"): -40, ("till", "shop"): 3 * 40 + 5 + 3 * 6}
    expected |= {("listing", "tagged"): 0, ("till", "tagged"): 0} | {("order", it): 1 for it in orders}
    for instance in old, new, *(Instance(stack, address, package, MARKET) for package in (previous, None)):
        for call in "read", "project":
            assert instance.call(call, list(expected)) == list(expected.values()), call
    print(f"{len(orders)} checkouts and {len(claims)} claims are shared; {shared} ran on uncommitted results")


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


def check_exhausted_jobs(jobs: Jobs) -> None:
    """The previous release runs an exhausted job's handler once more, and parks the job if that fails."""
    options = {"events": ["due"], "attempts": 1}
    assert jobs.new.call("start", "pay", ["a", "b"], options, False) is None
    for name in "ab":
        jobs.client.append(0, name, event="due")
    until(lambda: str(jobs.command("jobs", "pay")).count("attempts are used up") == 2, "both jobs to be exhausted")
    jobs.new.call("stop", "pay")
    names = list(map(str, range(30)))
    assert jobs.old.call("start", "pay", ["b", *names], options) is None
    until(lambda: jobs.results("pay-done") == ["a"] and jobs.command("parked", "pay"), "the previous release's jobs")

    assert jobs.new.call("start", "pay", ["b", *names], options, True) is None
    for name in names:
        jobs.client.append(0, name, event="due")
    until(lambda: len(jobs.results("pay-ended")) + len(jobs.command("parked", "pay")) == 31, "all jobs to fail")
    jobs.old.call("stop", "pay")
    parked = jobs.command("parked", "pay")
    for job in parked:
        jobs.command("retry", "pay", job["job"])
    until(lambda: not jobs.command("jobs", "pay"), "all jobs to end")
    assert (jobs.results("pay-done"), sorted(jobs.results("pay-ended"))) == (["a"], sorted(["b", *names]))
    print(f"31 exhausted jobs have ended once, of which the previous release had parked {len(parked)}")


def check_parts(jobs: Jobs) -> None:
    """The previous release reads the records of a job's parts, and never runs the handler of such a job."""
    whole = {"events": ["parcel"], "key": "key.0"}
    assert jobs.new.call("start", "ship", ["y"], {"attempts": 1}, None, True) is None
    assert "set its version" in jobs.old.call("start", "ship", [], whole)
    assert jobs.old.call("start", "count", [], whole) is None
    jobs.old.call("pack", ["x", "y", "z"])
    until(lambda: jobs.command("parked", "ship"), "the second part to be parked")
    jobs.new.call("stop", "ship")
    (job,) = jobs.command("parked", "ship")
    jobs.command("retry", "ship", job["job"])
    assert jobs.new.call("start", "ship", [], {}, None, True) is None
    until(lambda: not jobs.command("jobs", "ship") and not jobs.command("jobs", "count"), "all jobs to end")
    assert jobs.results("ship-done") == ["x", "y", "z"]
    assert "upgrade is finished" in jobs.new.call("start", "count", [], {"version": 1}, None, True)
    print("each part of a job has run once, and no handler of the previous release shares a subscription's name")


def check_tags(stack: contextlib.ExitStack, folder: str, old_program: str, previous: str, program: str) -> None:
    """A tag is a change in both releases until the upgrade is finished, and no change from then on."""
    till, lock = [["till", "shop"]], waltz.Lock("till", "shop")

    def instance(package: str | None) -> Instance:
        return Instance(stack, address, package, MARKET)

    def append(total: int, **locks: Any) -> int:
        with waltz.connect(address) as client:
            return client.append(0, json.dumps([500, total]), event="offered", **locks)

    def add_and_tag(total: int) -> None:
        for number, it in enumerate([instance(None), old]):
            assert it.call("add", "till", "shop", [f"{total}-{number}"]) == ["added"]
        append(total + 2, tags=[lock])
        assert [it.call("read", till) for it in (old, new, instance(None))] == [[total + 502]] * 3

    with Node(old_program, folder, name="tags") as node:
        address = node.address
        old, new = instance(previous), instance(None)
        add_and_tag(0)
    stack.enter_context(Node(program, folder, name="tags", listen=address))
    add_and_tag(502)

    old.kill()
    upgrade = [program, "admin", "cluster", "upgrade", "--yes", f"--server={address}"]
    until(lambda: subprocess.run(upgrade, capture_output=True).returncode == 0, "the node to notice the kill")
    assert instance(None).call("add", "till", "shop", ["upgraded"]) == ["added"]
    append(1005, tags=[lock])
    assert [it.call("read", till) for it in (new, instance(None))] == [[1005]] * 2
    bare = append(1005, append_locks=[lock])
    assert [it.call("read", till) for it in (new, instance(None))] == [{"unreadable": bare}] * 2

    command = [sys.executable, "-c", MARKET, address]
    variables = os.environ | {"PYTHONPATH": previous}
    refused = subprocess.run(command, env=variables, input=json.dumps(["read", till]), capture_output=True, text=True)
    assert not refused.stdout and "no common protocol version" in refused.stderr, refused
    print("tags are changes in both releases until the upgrade is finished, after which the previous one is refused")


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
    check_market(stack, address, previous)
    jobs = Jobs(stack, address, old_program, previous)
    check_exhausted_jobs(jobs)
    check_parts(jobs)
    check_tags(stack, folder, old_program, previous, program)


if __name__ == "__main__":
    with contextlib.ExitStack() as processes:
        check(processes, *sys.argv[1:])
