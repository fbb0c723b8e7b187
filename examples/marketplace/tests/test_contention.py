"""Two Python instances and the TypeScript program contend for three wallets, through kills and repairs."""

import contextlib
import itertools
import json
import os
import random
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import pytest

from waltz_testkit.waiting import TIMEOUT, until

from .deployment import SOURCE, Deployment, deploy
from .provider import Provider

IS_LONG = os.environ.get("WALTZ_TEST_LONG") == "1"
PROGRAM = SOURCE.parents[1] / "bindings/target/typescript/dist/main.js"
OWNERS = ["ada", "bo", "cy"]
SELLER = "bo"
PRICE = Decimal("1.10")
ROUNDS = 3 if IS_LONG else 1
REQUESTS_PER_STEP = 40 if IS_LONG else 12


class TypeScript:
    """A process of the example. A command whose process is killed goes to a new one."""

    def __init__(self, site: Deployment) -> None:
        self._site = site
        self._process = self._start()

    def _start(self) -> subprocess.Popen[str]:
        urls = [f"http://{node.http}" for node in random.sample(self._site.nodes, len(self._site.nodes))]
        return subprocess.Popen(["node", PROGRAM, *urls], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def kill(self) -> None:
        self._process.kill()

    def close(self) -> None:
        with contextlib.suppress(BrokenPipeError), self._process:
            self.kill()

    def ask(self, command: str) -> str:
        while True:
            assert self._process.stdin and self._process.stdout
            with contextlib.suppress(BrokenPipeError):
                print(command, file=self._process.stdin, flush=True)
                if answer := self._process.stdout.readline():
                    return answer.strip()
            assert self._process.wait() < 0, "the program has ended by itself"
            self.close()
            self._process = self._start()


class Wallets:
    """An admin's access to the wallets, through the nodes' HTTP interface."""

    def __init__(self, site: Deployment) -> None:
        self._site = site

    def _send(self, route: str, owner: str, body: object = None, version: str = "") -> tuple[int, Any]:
        path = f"/v1/logs/marketplace/entities/{route}&kind=wallet&key={owner}"
        headers = {"Content-Type": "application/json"} | ({"If-Match": f'"{version}"'} if body else {})
        deadline = time.monotonic() + TIMEOUT
        while True:
            connection = HTTPConnection(str(random.choice(self._site.nodes).http), timeout=TIMEOUT)
            with contextlib.suppress(OSError, HTTPException), contextlib.closing(connection):
                connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
                response = connection.getresponse()
                if response.status < 500:
                    answer = json.load(response)
                    assert response.status in (200, 201, 412), answer
                    return response.status, answer
            assert time.monotonic() < deadline, f"no node answers {path}"
            time.sleep(0.05)

    def entries(self, owner: str) -> Iterator[dict[str, Any]]:
        page = self._send("changes?limit=50", owner)[1]
        yield from page["entries"]
        while page["next"]:
            page = self._send(f"changes?limit=50&cursor={page['next']}", owner)[1]
            yield from page["entries"]

    def credit(self, owner: str, amount: str, request: str) -> int:
        """Returns the id of the transaction."""
        while True:
            version = self._send("changes?order=newest&limit=1", owner)[1]["version"]
            body = {"changes": [{"Credited": {"amount": amount}}], "request": request}
            status, answer = self._send("changes?", owner, body, version)
            if status == 201:
                return int(answer["version"])

    def correct(self, owner: str, id: int, amount: str) -> bool:
        """Replaces a credit, unless the wallet has changed since. Returns whether it is replaced."""
        body = {"replaces": id, "changes": [{"Credited": {"amount": amount}}], "reason": "a typo"}
        self._send("repairs?", owner, body, str(id))
        return any(entry["id"] == id and "repair" in entry for entry in self.entries(owner))


class Load:
    """Checkouts empty the wallets while transfers spend them. `expected` adds up what was acknowledged."""

    def __init__(self, site: Deployment, programs: list[TypeScript]) -> None:
        self.expected = dict.fromkeys(OWNERS, Decimal())
        self.outcomes: list[str] = []
        self._site = site
        self._ids = itertools.count()
        self._lock = threading.Lock()
        self._stop = threading.Event()
        self._steps = 0
        self._rations = threading.Semaphore(0), threading.Semaphore(0)
        self._threads = ThreadPoolExecutor(4 + len(programs))
        self._running = [self._threads.submit(self._repeat, self._rations[0], self._shop) for _ in range(4)]
        for program in programs:
            self._running.append(self._threads.submit(self._repeat, self._rations[1], self._transfer, program))

    def close(self) -> None:
        self._stop.set()
        for ration in self._rations:
            ration.release(len(self._running))
        self._threads.shutdown()
        for thread in self._running:
            thread.result()

    def step(self) -> None:
        """Allows each language more requests, and returns when half of them are made, so that others are in flight."""
        self._steps += 1
        for ration in self._rations:
            ration.release(REQUESTS_PER_STEP)
        goal = (2 * self._steps - 1) * REQUESTS_PER_STEP
        until(lambda: len(self.outcomes) >= goal or any(it.done() for it in self._running), "requests")
        assert len(self.outcomes) >= goal

    def book(self, owner: str, amount: Decimal) -> None:
        with self._lock:
            self.expected[owner] += amount

    def _repeat(self, ration: threading.Semaphore, request: Callable[..., str], *arguments: object) -> None:
        while ration.acquire() and not self._stop.is_set():
            self.outcomes.append(request(next(self._ids), *arguments))

    def _shop(self, id: int) -> str:
        owner = random.choice(OWNERS)
        if random.random() < 0.5:
            amount = Decimal(random.randint(1, 200)) / 100
            self._site.ok("PUT", f"/wallets/{owner}/deposits/{id}", amount=str(amount))
            self.book(owner, amount)
            return "deposit"
        order = self._site.ok("PUT", f"/orders/{id}", buyer=owner, item="bulb", units=2)
        self.book(owner, -Decimal(order["prepaid"]))
        if random.random() < 0.2:
            assert self._site.ok("PUT", f"/orders/{id}/payment", card="good", address="Road")["status"] == "paid"
            self.book(SELLER, 2 * PRICE)
        return "checkout"

    def _transfer(self, id: int, program: TypeScript) -> str:
        source, target = random.sample(OWNERS, 2)
        amount = Decimal(random.randint(1, 100)) / 100
        # A wallet is unreadable until it is repaired.
        while (answer := program.ask(f"transfer {source} {id} {target} {amount}")).endswith("is not an amount"):
            assert not self._stop.wait(0.05), answer
        if answer == "declined: not enough money":
            return "declined"
        assert answer.startswith("balance "), answer
        self.book(source, -amount)
        self.book(target, amount)
        return "transfer"


def share_requests_and_exact_money(site: Deployment, program: TypeScript) -> None:
    assert site.ok("PUT", "/wallets/di/deposits/1", amount="0.1") == {"balance": "0.10"}
    assert program.ask("deposit di 1 0.10") == "balance 0.10"
    assert "same request name" in program.ask("deposit di 1 0.11")
    assert program.ask("deposit di 2 0.2") == "balance 0.30"
    assert site.ok("PUT", "/wallets/di/deposits/2", amount="0.20") == {"balance": "0.30"}
    assert program.ask("transfer di 1 ed 0.31") == "declined: not enough money"
    assert program.ask("transfer di 2 ed 0.30") == program.ask("transfer di 2 ed 0.30") == "balance 0.00"
    assert program.ask("deposit ed 1 90071992547409931.01") == "balance 90071992547409931.31"
    assert site.ok("GET", "/wallets/ed") == {"balance": "90071992547409931.31"}


def repair(wallets: Wallets, load: Load, program: TypeScript, round: int) -> None:
    # This repair takes money back, so a decision on the state before it could overdraw the wallet.
    id = wallets.credit("cy", "3.00", f"too-much/{round}")
    load.book("cy", Decimal("0.03" if wallets.correct("cy", id, "0.03") else "3.00"))

    id = wallets.credit("ada", "five", f"unreadable/{round}")
    assert program.ask("balance ada") == "failed: five is not an amount"
    assert wallets.correct("ada", id, "5.00"), "a writer has decided on a wallet that it can't read"
    load.book("ada", Decimal("5.00"))


def test_no_wallet_is_overdrawn_and_money_is_exact(tmp_path: Path, provider: Provider) -> None:
    if not PROGRAM.exists() and "CI" not in os.environ:
        pytest.skip("`bindings/test build` compiles the TypeScript program")
    with deploy(tmp_path, is_replicated=True) as site, contextlib.ExitStack() as at_end:
        site.start(SOURCE.parent, count=2)
        site.ok("PUT", "/listings/bulb", seller=SELLER, price=str(PRICE), units=10**6)
        reader, *writers = [at_end.enter_context(contextlib.closing(TypeScript(site))) for _ in range(3)]
        share_requests_and_exact_money(site, reader)
        wallets = Wallets(site)

        with contextlib.closing(Load(site, writers)) as load:
            for round in range(ROUNDS):
                load.step()
                repair(wallets, load, reader, round)
                load.step()
                site.kill_oldest()
                random.choice(writers).kill()
                site.start(SOURCE.parent)
                load.step()
                site.kill_and_restart_leader()
                load.step()
                # The node's HTTP interface has a new port.
                for program in reader, *writers:
                    program.kill()
            load.step()

        assert {"deposit", "checkout", "transfer"} <= set(load.outcomes)
        for owner, expected in load.expected.items():
            balance = Decimal()
            for entry in wallets.entries(owner):
                for change in entry["changes"]:
                    ((name, fields),) = change.items()
                    balance += Decimal(fields["amount"]) * {"Credited": 1, "Debited": -1}[name]
                    assert balance >= 0, f"transaction {entry['id']} overdraws {owner}"
            assert balance == expected, owner
            assert site.ask_each(f"/wallets/{owner}") == [{"balance": f"{expected:.2f}"}] * 2
            assert reader.ask(f"balance {owner}") == f"balance {expected:.2f}"
