"""Measures how the cost of a decision grows with its entity, in the ticket example of each language.

    bindings/test build
    cargo build --release -p waltz-server -p waltz-examples --bins
    bindings/target/venv/bin/python tests/measure/seats.py

A cell has the example's mean processor time for one purchase. A purchase reserves a seat, pays for it and marks it as
sold, which takes two decisions on the show, two reads of it, and one decision on accounts.

Each size sells the same number of seats, from as many shows as that takes. By default, all shows are sold from their
first seat to their last, so the figures include the snapshots. With fewer `--purchases` than seats, a show is sold
around its middle. The sizes take turns. This needs Linux.
"""

import argparse
import contextlib
import ctypes
import itertools
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import waltz
from waltz_testkit.nodes import Node

ROOT = Path(__file__).resolve().parents[2]
LANGUAGES = ("Python", "Java", "Rust")
PARTITIONS = 4
PURCHASES_IN_A_TURN = 50
"""One customer makes them."""
WARM_UP_TURNS = {"Python": 1, "Java": 60, "Rust": 1}
JAVA_OPTIONS = "--enable-native-access=ALL-UNNAMED", "-XX:CompileThresholdScaling=0.1"
"""The second one shortens the warm-up."""


class Shop:
    """A running example, and a client that fills its shows."""

    def __init__(self, process: subprocess.Popen[str], client: waltz.Client) -> None:
        self._process = process
        self._client = client
        self._numbers = itertools.count(1)

    def turns(self, seats: int, purchases: int) -> Iterator[float]:
        """Sells from one show after another, and yields the processor seconds of each turn."""
        count = min(seats, purchases)
        presold = (seats - count) // 2
        while True:
            show = self._announce(seats, presold)
            for first in range(presold + 1, presold + count + 1, PURCHASES_IN_A_TURN):
                customer = f"customer {next(self._numbers)}"
                self._expect(f"open,{customer},{PURCHASES_IN_A_TURN}", "ok")
                before = processor_seconds(self._process.pid)
                for seat in range(first, first + PURCHASES_IN_A_TURN):
                    self._expect(f"buy,{show},{next(self._numbers)},{customer}", f"seat {seat}")
                yield processor_seconds(self._process.pid) - before

    def _announce(self, seats: int, presold: int) -> str:
        show = f"show {next(self._numbers)}"
        self._expect(f"announce,{show},{seats},1", "ok")
        partition = waltz.partition_of(show, PARTITIONS)
        appends = []
        for seat in range(1, presold + 1):
            order = next(self._numbers)
            for change in {"Reserved": [order, f"customer {order}", seat]}, {"Moved": [order, "Sold"]}:
                draft = waltz.Draft(
                    json.dumps(change), event="show", append_locks=[waltz.Lock("show", show)], labels={"key.0": show}
                )
                appends.append(self._client.append_nowait(partition, draft))
        for append in appends:
            append.result()
        # This changes nothing, but makes the example read those sales.
        self._expect(f"announce,{show},{seats},1", "ok")
        return show

    def _expect(self, command: str, answer: str) -> None:
        assert self._process.stdout is not None
        print(command, file=self._process.stdin, flush=True)
        if (got := self._process.stdout.readline().strip()) != answer:
            sys.exit(f"{command} got {got!r} instead of {answer!r}")


def processor_seconds(pid: int) -> float:
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime(clock.value)


@contextlib.contextmanager
def started(language: str, given: argparse.Namespace, node: str) -> Iterator[subprocess.Popen[str]]:
    libraries = os.environ.get("WALTZ_TEST_CLASSPATH", f"{ROOT}/bindings/target/dist/*")
    command = {
        "Python": [sys.executable, f"{given.examples}/tickets.py"],
        "Java": ["java", *JAVA_OPTIONS, "-cp", libraries, f"{given.examples}/Tickets.java"],
        "Rust": [str(given.rust), "--commands", f"--node={node}"],
    }[language]
    environment = {**os.environ, "WALTZ_SERVER": node}
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def measure(language: str, given: argparse.Namespace) -> tuple[list[float], int]:
    """Returns the seconds of a purchase for each size, and the number of snapshots in the log."""
    with tempfile.TemporaryDirectory() as folder, Node(given.program, folder) as node:
        create = ["admin", "log", "create", "tickets", f"--partitions={PARTITIONS}", f"--server={node.address}"]
        subprocess.run([given.program, *create], stdout=subprocess.DEVNULL, check=True)
        with waltz.connect(node.address, log="tickets") as client, started(language, given, node.address) as process:
            shop = Shop(process, client)
            warm_up = WARM_UP_TURNS[language]
            sum(itertools.islice(shop.turns(min(given.seats), given.purchases), warm_up))
            sizes = [shop.turns(seats, given.purchases) for seats in given.seats]
            rounds = [[next(size) for size in sizes] for _ in range(given.purchases // PURCHASES_IN_A_TURN)]
            snapshots = waltz.Match(["waltz-snapshot"])
            count = sum(len(client.history(partition, snapshots).transactions) for partition in range(PARTITIONS))
    return [sum(turns) / given.purchases for turns in zip(*rounds, strict=True)], count


def whole_turns(text: str) -> int:
    if int(text) <= 0 or int(text) % PURCHASES_IN_A_TURN:
        raise argparse.ArgumentTypeError(f"{text} is not a positive multiple of {PURCHASES_IN_A_TURN}")
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", type=Path, default=ROOT / "target/release/waltz")
    parser.add_argument("--rust", type=Path, default=ROOT / "target/release/tickets", help="the Rust example")
    parser.add_argument("--examples", type=Path, default=ROOT / "examples/tickets", help="the folder of the others")
    parser.add_argument("--only", nargs="+", choices=LANGUAGES, default=LANGUAGES)
    parser.add_argument("--seats", nargs="+", type=whole_turns, default=[100, 1_000, 10_000])
    parser.add_argument("--purchases", type=whole_turns, default=10_000, help="for each size")
    given = parser.parse_args()
    print("| language |", " | ".join(f"{seats:,} seats" for seats in given.seats), "| last to first | snapshots |")
    print("|---" * (len(given.seats) + 3) + "|")
    for language in given.only:
        costs, snapshots = measure(language, given)
        cells = [f"{1000 * seconds:.2f} ms" for seconds in costs]
        print(f"| {language} |", " | ".join(cells), f"| {costs[-1] / costs[0]:.2f} | {snapshots} |", flush=True)


if __name__ == "__main__":
    main()
