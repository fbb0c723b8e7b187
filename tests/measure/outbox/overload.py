"""Measures the commits of a service during and after a spike of requests. `compare.py` has the commands to build it.

A slow query in the decision limits the service to about 40 commits a second. That capacity is measured first, with few
callers. Then requests arrive at a fixed rate, whatever happens to earlier requests: at half the capacity, at a multiple
of it, and at half again. Each request is tried up to three times without a pause, with a timeout of 1 s.

cases: pool    without trials, decisions on different accounts wait for a pool of five connections
       hot     without trials, all decisions write one lock
       trials  with trials, the decisions of the partition run one after another

A commit counts if its caller is told of it. `during` leaves out the first second of the spike, in which the queues
fill. `after` is about the requests that arrive from 2 to 4 s after the spike.
"""

import argparse
import itertools
import statistics
import tempfile
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from instance import ACCOUNTS, Request, Service
from machine import Postgres, cluster
from stacks import Instance, add_options, command_of, open_service, started
from tables import print_head, print_row

POOL, TIMEOUT_MS, TRIES = 5, 1000, 3
NORMAL_LOAD = 0.5
CAPACITY_SECONDS, FILL_SECONDS, RECOVERY_SECONDS, AFTER_SECONDS = 2, 1, 2, 2
HANG_SECONDS = 60


@dataclass(frozen=True)
class Case:
    kind: str
    payers: int
    query_ms: int
    callers: int
    """Enough callers to reach the capacity, and too few to cause timeouts or conflicts."""


CASES = {
    "pool": Case("waltz", ACCOUNTS, query_ms=100, callers=8),
    "hot": Case("waltz", 1, query_ms=25, callers=1),
    "trials": Case("trials", ACCOUNTS, query_ms=25, callers=8),
}


@dataclass
class Call:
    request: Request
    began: float = field(default_factory=time.monotonic)
    tries: int = 0
    outcome: Future[float | None] = field(default_factory=Future)

    def committed_at(self) -> float | None:
        """Waits for the call. Returns `None` if all its tries have failed."""
        return self.outcome.result(HANG_SECONDS)


class Callers:
    """Sends requests to one instance, and retries them."""

    def __init__(self, instance: Instance, service: Service, case: Case, sender: ThreadPoolExecutor) -> None:
        self._instance, self._service, self._case, self._sender = instance, service, case, sender
        self._in_flight: dict[str, Call] = {}
        self._ids = itertools.count()
        threading.Thread(target=self._receive, daemon=True).start()

    def capacity(self) -> float:
        def keep_calling(_: int) -> float:
            began, commits = time.monotonic(), 0
            while time.monotonic() < began + CAPACITY_SECONDS:
                commits += self._begin().committed_at() is not None
            return commits / (time.monotonic() - began)

        with ThreadPoolExecutor(self._case.callers) as threads:
            return sum(threads.map(keep_calling, range(self._case.callers)))

    def arrive(self, rate: float, seconds: float) -> list[Call]:
        began, calls = time.monotonic(), []
        for number in range(1, round(rate * seconds) + 1):
            time.sleep(max(0, began + number / rate - time.monotonic()))
            calls.append(self._begin())
        return calls

    def _begin(self) -> Call:
        call = Call(Request.random(self._case.payers, self._case.query_ms))
        self._sender.submit(self._send, call)
        return call

    def _send(self, call: Call) -> None:
        id = str(next(self._ids))
        call.tries += 1
        self._in_flight[id] = call
        self._instance.send("call", self._service.name, id, *call.request)

    def _receive(self) -> None:
        while True:
            id, outcome = self._instance.reply()
            call = self._in_flight.pop(id)
            if outcome == "ok":
                call.outcome.set_result(time.monotonic())
            elif call.tries < TRIES:
                self._sender.submit(self._send, call)
            else:
                call.outcome.set_result(None)


def describe_calls(calls: list[Call]) -> str:
    seconds = [ended - call.began for call in calls if (ended := call.committed_at()) is not None]
    median = f" in {statistics.median(seconds) * 1000:,.0f} ms" if seconds else ""
    return f"{len(seconds) / len(calls):.0%}{median}"


def spike(callers: Callers, capacity: float, factor: float, seconds: float) -> list[str]:
    """Returns the cells `during` and `after`."""
    begin = time.monotonic() + FILL_SECONDS
    during = callers.arrive(factor * capacity, seconds)
    end = time.monotonic()
    callers.arrive(NORMAL_LOAD * capacity, RECOVERY_SECONDS)
    after = callers.arrive(NORMAL_LOAD * capacity, AFTER_SECONDS)
    rate = sum(begin <= (call.committed_at() or 0) < end for call in during) / (end - begin)
    return [f"{rate:.0f}/s ({rate / capacity:.2f})", describe_calls(after)]


def measure(command: list[str], service: Service, case: Case, given: argparse.Namespace) -> list[str]:
    with ThreadPoolExecutor(1) as sender, started(command) as instance:
        open_service([instance], service)
        callers = Callers(instance, service, case, sender)
        # The first measurement also warms the instance up.
        capacity = max(callers.capacity() for _ in range(2))
        cells = [f"{capacity:.0f}/s", describe_calls(callers.arrive(NORMAL_LOAD * capacity, 1))]
        for factor in given.factors:
            cells += spike(callers, capacity, factor, given.seconds)
        return cells


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_options(parser, ("Python", "Java", "Rust"))
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES)
    parser.add_argument("--factors", nargs="+", type=float, default=[2, 5], help="multiples of the capacity")
    parser.add_argument("--seconds", type=float, default=10, help="of a spike")
    parser.add_argument("--parallel", type=int, default=1, help="rows to measure at once; they mostly wait")
    given = parser.parse_args()
    if given.seconds <= FILL_SECONDS:
        parser.error(f"a spike must be longer than {FILL_SECONDS} s")
    commands = {stack: command_of(stack, given.rust) for stack in given.only}
    rows = list(itertools.product(given.cases, given.only))
    with (
        tempfile.TemporaryDirectory() as folder,
        cluster(given.program, Path(folder), len(rows)) as nodes,
        Postgres() as postgres,
        ThreadPoolExecutor(given.parallel) as threads,
    ):

        def measure_row(partition: int) -> list[str]:
            (case, stack), name = rows[partition], f"copy_{partition}"
            postgres.create(name)
            service = Service(name, CASES[case].kind, postgres.port, name, partition, POOL, TIMEOUT_MS)
            return [case, stack, *measure([*commands[stack], nodes], service, CASES[case], given)]

        titles = [f"{moment} {factor:g}x" for factor in given.factors for moment in ("during", "after")]
        print_head("case", "stack", "capacity", "before", *titles)
        for cells in threads.map(measure_row, range(len(rows))):
            print_row(*cells)
    print("\n`before` and `after` have the share of the requests that commit, and their median latency.")


if __name__ == "__main__":
    main()
