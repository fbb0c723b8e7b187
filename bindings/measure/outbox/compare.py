"""Compares a transfer service on Waltz with the same service on PostgreSQL and an outbox table.

    bindings/test build
    cargo build --release -p waltz-server -p waltz-sql --bins --example transfers
    bindings/target/venv/bin/python bindings/measure/outbox/compare.py

One PostgreSQL, three nodes and the service's instances share the machine. A transfer ends when its rows are visible.
Nothing relays the outbox, which favours PostgreSQL. The ways take turns, and each figure is a median.

An instance gets the nodes, its partition and PostgreSQL's port as arguments, and prints a line when it is ready. For
each line `WAY CALLERS PAYERS SECONDS` it runs that load. Then it prints how many decisions it has executed, and the
microseconds of each transfer.
"""

import argparse
import contextlib
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from machine import Postgres, cluster
from psycopg_service import rebuild

HERE = Path(__file__).resolve().parent
TARGET = HERE.parents[1] / "target"
RELEASE = HERE.parents[2] / "target/release"
CLASSES = f"{HERE.parents[1]}/conformance/consumers/java/target/dependency/*:{TARGET}/measure"
JAVA = ["java", "-cp", CLASSES]
STACKS = ("Python", "Django", "Java", "Spring", "Rust")
CALLERS, ACCOUNTS = 8, 10_000
# The instances, the callers in each, and how many accounts pay.
LOADS = {"1 caller": (1, 1, ACCOUNTS), "2 x 8 callers": (2, CALLERS, ACCOUNTS), "2 x 8, 1 payer": (2, CALLERS, 1)}

Instance = subprocess.Popen[str]


@dataclass
class Result:
    rate: float
    decisions: int
    micros: list[int]


def run(instances: list[Instance], way: str, callers: int, payers: int, seconds: float) -> Result:
    for instance in instances:
        print(way, callers, payers, seconds, file=instance.stdin, flush=True)
    replies = [[int(word) for word in reply_of(instance).split()] for instance in instances]
    micros = sorted(one for reply in replies for one in reply[1:])
    return Result(len(micros) / seconds, sum(reply[0] for reply in replies), micros)


def reply_of(instance: Instance) -> str:
    assert instance.stdout is not None
    return instance.stdout.readline() or sys.exit(f"an instance has exited: {instance.args!r}")


@contextlib.contextmanager
def started(command: list[str]) -> Iterator[Instance]:
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as instance:
        try:
            reply_of(instance)
            yield instance
        finally:
            instance.kill()


def describe(way: str, results: list[Result], outbox: list[Result]) -> str:
    rate = statistics.median(one.rate for one in results)
    ratio = statistics.median(one.rate / other.rate for one, other in zip(results, outbox, strict=True))
    p99 = statistics.median(one.micros[len(one.micros) * 99 // 100] for one in results) / 1000
    decisions = statistics.median(one.decisions / len(one.micros) for one in results)
    return f"{way} {rate:,.0f}/s ({ratio:.2f}, p99 {p99:.1f} ms, {decisions:.1f} decisions)"


def compare(stack: str, command: list[str], postgres: Postgres, rounds: int, seconds: float) -> None:
    ways = ["outbox", "waltz", *(["bare"] if stack == "Python" else [])]
    # A JVM optimizes a method only after thousands of calls, and some run once for each batch.
    warm_up_transfers = 50_000 if command[0] == "java" else 200
    instances: list[Instance] = []
    with contextlib.ExitStack() as running:

        def grow_to(count: int) -> None:
            while len(instances) < count:
                instances.append(running.enter_context(started(command)))
                for way in ways:
                    left = warm_up_transfers
                    while left > 0:
                        left -= len(run(instances[-1:], way, CALLERS, ACCOUNTS, 0.5).micros)

        for name, (count, callers, payers) in LOADS.items():
            grow_to(count)
            turns = [[run(instances, way, callers, payers, seconds) for way in ways] for _ in range(rounds)]
            results = [list(of_way) for of_way in zip(*turns, strict=True)]
            cells = [describe(way, of_way, results[0]) for way, of_way in zip(ways, results, strict=True)]
            print(f"{stack}, {name}: {', '.join(cells)}", flush=True)
        for count, callers in [(2, CALLERS), (4, CALLERS), (4, CALLERS // 2)] if stack == "Python" else []:
            grow_to(count)
            with postgres.logging_statements() as texts:
                transfers = len(run(instances, "waltz", callers, ACCOUNTS, seconds).micros)
            statements, trips = sum(text.count(";") + 1 for text in texts) / transfers, len(texts) / transfers
            print(f"{stack}, {count} x {callers} callers: {statements:.2f} statements in {trips:.2f} round trips")


def command_of(stack: str, rust: Path) -> list[str]:
    if stack in ("Java", "Spring"):
        subprocess.run(["javac", "-cp", CLASSES, "-d", TARGET / "measure", *HERE.glob("*.java")], check=True)
    return {
        "Python": [sys.executable, str(HERE / "psycopg_service.py")],
        "Django": [sys.executable, str(HERE / "django_service.py")],
        "Java": [*JAVA, "JdbcService"],
        "Spring": [*JAVA, "SpringService"],
        "Rust": [str(rust)],
    }[stack]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", type=Path, default=RELEASE / "waltz")
    parser.add_argument("--rust", type=Path, default=RELEASE / "examples/transfers")
    parser.add_argument("--only", nargs="+", choices=STACKS, default=STACKS)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=1)
    given = parser.parse_args()
    # Each stack has a partition, and the bare script has the last one.
    with (
        tempfile.TemporaryDirectory() as folder,
        Postgres.start(Path(folder)) as postgres,
        cluster(given.program, Path(folder), partitions=len(STACKS) + 1) as nodes,
    ):
        for stack in given.only:
            partition = STACKS.index(stack)
            for database in ("outbox", "copy", "bare"):
                postgres.create(database, ACCOUNTS)
            command = [*command_of(stack, given.rust), nodes, str(partition), str(postgres.port)]
            compare(stack, command, postgres, given.rounds, given.seconds)
            for together in (False, True) if stack == "Python" else ():
                postgres.create("rebuilt", ACCOUNTS)
                rate = rebuild(nodes, partition, postgres.port, together=together)
                assert postgres.accounts("rebuilt") == postgres.accounts("copy")
                print(f"{stack}, rebuild with {'apply_together' if together else 'apply'}: {rate:,.0f}/s", flush=True)


if __name__ == "__main__":
    main()
