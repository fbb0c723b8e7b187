"""Compares deposits into Waltz's entities with deposits into Restate's virtual objects. The script `run` starts it.

Both are called from Python with asyncio, and each has one node that syncs before it answers. A named call has a request
name in Waltz, and an idempotency key in Restate. The systems take turns, and each figure is a median. In the end, the
balances of each system have to add up to its answered calls.
"""

import argparse
import asyncio
import contextlib
import itertools
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
import uuid
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import aiohttp

import waltz
from waltz_testkit.nodes import Node
from waltz_testkit.waiting import until

HERE = Path(__file__).resolve().parent
INGRESS, ADMIN, HANDLERS_PORT = "http://127.0.0.1:8080", "http://127.0.0.1:9070", 9080
KEYS = 1000
LOADS = {"1 caller": (1, KEYS), "16 callers": (16, KEYS), "256 callers": (256, KEYS), "16 callers, one key": (16, 1)}
"""The number of callers and of keys."""


@dataclass(frozen=True)
class Deposited:
    cents: int


@dataclass
class Account(waltz.Entity[Deposited]):
    kind = "account"
    balance: int = 0

    def apply(self, change: Deposited) -> None:
        self.balance += change.cents


@dataclass
class System:
    deposit: Callable[[str, int, str | None], Awaitable[int]]
    """Takes a key, an amount and an optional request name. Returns the new balance."""
    deposited: int = 0

    async def rate(self, callers: int, keys: int, is_named: bool, seconds: float) -> float:
        began, before = time.monotonic(), self.deposited

        async def keep_calling() -> None:
            while time.monotonic() < began + seconds:
                await self.deposit(str(random.randrange(keys)), 1, uuid.uuid4().hex if is_named else None)
                self.deposited += 1

        await asyncio.gather(*(keep_calling() for _ in range(callers)))
        return (self.deposited - before) / (time.monotonic() - began)

    async def check_balances(self) -> None:
        total = sum([await self.deposit(str(key), 0, None) for key in range(KEYS)])
        if total != self.deposited:
            sys.exit(f"{self.deposited} deposits were answered, but the accounts have {total}")


def on_restate(http: aiohttp.ClientSession) -> System:
    async def deposit(key: str, cents: int, name: str | None) -> int:
        headers = {"idempotency-key": name} if name else {}
        async with http.post(f"{INGRESS}/account/{key}/deposit", json=cents, headers=headers) as response:
            return int(await response.json())

    return System(deposit)


def on_waltz(client: waltz.AsyncClient) -> System:
    accounts = client.entities(Account, partitions=1)

    def deposit(key: str, cents: int, name: str | None) -> Awaitable[int]:
        return accounts.decide(key, lambda account: ([Deposited(cents)], account.balance + cents), request=name)

    return System(deposit)


async def compare(address: str, rounds: int, seconds: float) -> None:
    session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0), raise_for_status=True)
    async with session as http, await waltz.connect_async(address) as client:
        systems = on_restate(http), on_waltz(client)
        for system in systems:
            # This also loads every account.
            await system.check_balances()
        print("| calls a second | Restate | Waltz | ratio |\n|---|---|---|---|")
        for is_named, (load, (callers, keys)) in itertools.product([False, True], LOADS.items()):
            rates = [[await one.rate(callers, keys, is_named, seconds) for one in systems] for _ in range(rounds)]
            theirs, ours = (statistics.median(column) for column in zip(*rates, strict=True))
            title = f"{load}, named" if is_named else load
            print(f"| {title} | {theirs:,.0f} | {ours:,.0f} | {ours / theirs:.1f} |", flush=True)
        for system in systems:
            await system.check_balances()


@contextlib.contextmanager
def running(log: Path, *command: str, **settings: str) -> Iterator[None]:
    with (
        log.open("w") as output,
        subprocess.Popen(command, cwd=HERE, env=os.environ | settings, stdout=output, stderr=output) as process,
    ):
        try:
            yield
        finally:
            process.terminate()


def register_handlers() -> bool:
    body = f'{{"uri": "http://127.0.0.1:{HANDLERS_PORT}"}}'.encode()
    request = urllib.request.Request(f"{ADMIN}/deployments", body, {"Content-Type": "application/json"})
    try:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10).close()
    except OSError:
        return False
    return True


@contextlib.contextmanager
def restate_with_handlers(program: str, folder: Path) -> Iterator[None]:
    settings = {"RESTATE_BIND_IP": "127.0.0.1", "RESTATE_DEFAULT_NUM_PARTITIONS": "1"}
    settings["RESTATE_DISABLE_TELEMETRY"] = "true"
    granian = f"-m granian --interface asginl --http 2 --backpressure 1024 --port {HANDLERS_PORT} account:app"
    with (
        running(folder / "restate.log", program, "--base-dir", str(folder / "restate"), **settings),
        running(folder / "handlers.log", sys.executable, "-B", *granian.split()),
    ):
        until(register_handlers, "Restate to register the handlers")
        yield


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("restate", help="the program restate-server")
    parser.add_argument("--program", type=Path, default=HERE.parents[2] / "target/release/waltz")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1, help="of one system in one round")
    given = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as folder,
        Node(given.program, folder) as node,
        restate_with_handlers(given.restate, Path(folder)),
    ):
        asyncio.run(compare(node.address, given.rounds, given.seconds))


if __name__ == "__main__":
    main()
