"""The loop of an instance in Python. `compare.py` describes its input and output."""

import random
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

ACCOUNTS = 10_000

Transfer = Callable[[int, int], int]
"""Moves a cent from a payer to a payee, and returns how many decisions that took."""


def arguments() -> tuple[str, int, int]:
    """The nodes, the partition and PostgreSQL's port."""
    return sys.argv[1], int(sys.argv[2]), int(sys.argv[3])


def serve(ways: Callable[[str, int], Transfer]) -> None:
    """`ways` gets the name of a way and the number of payers."""
    print("ready", flush=True)
    # The threads keep their connections.
    with ThreadPoolExecutor(8) as threads:
        for line in sys.stdin:
            way, callers, payers, seconds = line.split()
            transfer, end = ways(way, int(payers)), time.monotonic() + float(seconds)
            calls = [threads.submit(_call, transfer, int(payers), end) for _ in range(int(callers))]
            done = [one for call in calls for one in call.result()]
            print(sum(decisions for decisions, _ in done), *(micros for _, micros in done), flush=True)


def _call(transfer: Transfer, payers: int, end: float) -> list[tuple[int, int]]:
    done = []
    while (began := time.monotonic()) < end:
        payer = random.randrange(payers)
        # The outbox locks the payer first, so a higher payee avoids deadlocks.
        decisions = transfer(payer, random.randrange(payer + 1, ACCOUNTS + 1))
        done.append((decisions, round((time.monotonic() - began) * 1e6)))
    return done
