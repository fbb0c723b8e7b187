"""The loop of an instance in Python. `stacks.py` describes its input and output."""

import contextlib
import os
import random
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import NamedTuple

import waltz

ACCOUNTS, CALLERS = 10_000, 8
_MAX_CALLS_IN_FLIGHT = 2_000


@dataclass(frozen=True)
class Service:
    """The arguments of the command `open`."""

    name: str
    kind: str
    port: int
    database: str
    partition: int
    pool: int = 10
    timeout_ms: int = 0
    accounts: int = ACCOUNTS
    """The highest account. Any account below it may pay."""


class Request(NamedTuple):
    payer: int
    payee: int
    query_ms: int = 0

    @classmethod
    def random(cls, payers: int, query_ms: int = 0, accounts: int = ACCOUNTS) -> Request:
        payer = random.randrange(payers)
        # The outbox locks the payer first, so a higher payee avoids deadlocks.
        return cls(payer, random.randrange(payer + 1, accounts + 1), query_ms)

    @classmethod
    def decode(cls, data: bytes) -> Request:
        return cls(*map(int, data.split()))

    def encode(self) -> str:
        return f"{self.payer} {self.payee}"

    def append_to(self, decision: waltz.Decision) -> None:
        paying, paid = waltz.Lock("account", self.payer), waltz.Lock("account", self.payee)
        decision.append(self.encode(), write_locks=[paying], append_locks=[paid])


Transfer = Callable[[Request], int]
"""Moves a cent from the payer to the payee, and returns how many decisions that took."""


class _Opened(NamedTuple):
    transfer: Transfer
    accounts: int
    cleanup: contextlib.ExitStack


def serve(open_service: Callable[[str, Service, contextlib.ExitStack], Transfer]) -> None:
    """`open_service` also gets the nodes, and a stack for whatever the command `close` has to end."""
    services: dict[str, _Opened] = {}
    # The callers' threads keep their connections.
    with ThreadPoolExecutor(CALLERS) as threads, ThreadPoolExecutor(_MAX_CALLS_IN_FLIGHT) as background:
        for line in sys.stdin:
            match line.split():
                case ["open", name, kind, port, database, *numbers]:
                    service = Service(name, kind, int(port), database, *map(int, numbers))
                    cleanup = contextlib.ExitStack()
                    services[name] = _Opened(open_service(sys.argv[1], service, cleanup), service.accounts, cleanup)
                    print("ready", flush=True)
                case ["close", name]:
                    services.pop(name).cleanup.close()
                    print("closed", flush=True)
                case ["run", name, callers, payers, seconds]:
                    end = time.monotonic() + float(seconds)
                    runs = [threads.submit(_run, services[name], int(payers), end) for _ in range(int(callers))]
                    done = [one for run in runs for one in run.result()]
                    print(sum(decisions for decisions, _ in done), *(micros for _, micros in done), flush=True)
                case ["call", name, id, *numbers]:
                    background.submit(_call, services[name].transfer, id, Request(*map(int, numbers)))
                case _:
                    raise ValueError(f"unknown command {line!r}")


def _run(service: _Opened, payers: int, end: float) -> list[tuple[int, int]]:
    done = []
    while (began := time.monotonic()) < end:
        decisions = service.transfer(Request.random(payers, accounts=service.accounts))
        done.append((decisions, round((time.monotonic() - began) * 1e6)))
    return done


def _call(transfer: Transfer, id: str, request: Request) -> None:
    outcome = "failed"
    try:
        transfer(request)
        outcome = "ok"
    except waltz.WaltzError:
        pass
    except Exception:
        traceback.print_exc()
    # One write, so that the lines of different threads don't mix.
    os.write(sys.stdout.fileno(), f"{id} {outcome}\n".encode())
