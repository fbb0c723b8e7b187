"""Starts and controls the instances of the transfer service, in each of its stacks.

An instance gets the nodes as its argument, and reads one command from each line of its input:

`open NAME KIND PORT DATABASE PARTITION POOL TIMEOUT_MS ACCOUNTS`
    Opens a service with its own pool and client, and prints `ready`. A timeout of 0 is the stack's default. One process
    has several services, so a JVM warms up once. KIND is `outbox`, `waltz`, `trials`, in Python also `bare` or
    `independent`, or one of these, which use the log named DATABASE and which Django lacks:
    - `entities` decides on entities, and reads all accounts before it is ready.
    - `unread` decides on entities, and starts with an empty cache.
    - `read-model` applies the entities' changes to the database, and makes no transfers.
`close NAME`
    Closes the service's client, and prints `closed`.
`run NAME CALLERS PAYERS SECONDS`
    Each caller makes one transfer after another. Prints the number of decisions, and the microseconds of each transfer.
`call NAME ID PAYER PAYEE MILLIS`
    Starts one transfer in the background, whose decision has a query that takes MILLIS. Prints `ID ok` or `ID failed`
    when it ends. Django and Spring don't have this command.
`compiled`
    Prints how many milliseconds the JVM's compilers have worked. Only Java and Spring have this command.
"""

import argparse
import contextlib
import functools
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import astuple, dataclass, field
from pathlib import Path

from instance import Service

HERE = Path(__file__).resolve().parent
RELEASE = HERE.parents[2] / "target/release"
STACKS = ("Python", "Django", "Java", "Spring", "Rust")
JVM_STACKS = {"Java": "JdbcService", "Spring": "SpringService"}
"""The main class of each."""


@dataclass
class Instance:
    process: subprocess.Popen[str]

    def send(self, *words: object) -> None:
        print(*words, file=self.process.stdin, flush=True)

    def reply(self) -> list[str]:
        assert self.process.stdout is not None
        return self.process.stdout.readline().split() or sys.exit(f"an instance has exited: {self.process.args!r}")

    def resident_bytes(self) -> int:
        return 1024 * int(subprocess.check_output(["ps", "-o", "rss=", "-p", str(self.process.pid)]))


@dataclass
class Result:
    rate: float
    decisions: int
    micros: list[int]
    lags: list[float] = field(default_factory=list)
    """With a read model, the seconds from the commit of each record until its rows were seen."""
    compiling: float = 0
    """The time that all JVMs together spent compiling, as a share of the run's duration."""


@contextlib.contextmanager
def started(command: list[str]) -> Iterator[Instance]:
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Instance(process)
        finally:
            process.kill()


def ask_all(instances: Sequence[Instance], *words: object) -> list[list[str]]:
    for instance in instances:
        instance.send(*words)
    return [instance.reply() for instance in instances]


def open_service(instances: Sequence[Instance], service: Service) -> None:
    replies = ask_all(instances, "open", *astuple(service))
    assert all(reply == ["ready"] for reply in replies), replies


def close_service(instances: Sequence[Instance], service: Service) -> None:
    replies = ask_all(instances, "close", service.name)
    assert all(reply == ["closed"] for reply in replies), replies


def run(instances: Sequence[Instance], service: Service, callers: int, payers: int, seconds: float) -> Result:
    began = time.monotonic()
    replies = ask_all(instances, "run", service.name, callers, payers, seconds)
    # The transfers that were in flight after `seconds` are counted, so their time must be counted too.
    elapsed = time.monotonic() - began
    micros = sorted(int(word) for reply in replies for word in reply[1:])
    return Result(len(micros) / elapsed, sum(int(reply[0]) for reply in replies), micros)


def add_options(parser: argparse.ArgumentParser, stacks: Sequence[str]) -> None:
    parser.add_argument("--program", type=Path, default=RELEASE / "waltz")
    parser.add_argument("--rust", type=Path, default=RELEASE / "examples/transfers")
    parser.add_argument("--only", nargs="+", choices=stacks, default=stacks)


def command_of(stack: str, rust: Path, jvm_flags: Sequence[str] = ()) -> list[str]:
    if main := JVM_STACKS.get(stack):
        return ["java", "--enable-native-access=ALL-UNNAMED", *jvm_flags, "-cp", _compile_java(), main]
    if script := {"Python": "psycopg_service.py", "Django": "django_service.py"}.get(stack):
        return [sys.executable, str(HERE / script)]
    return [str(rust)]


@functools.cache
def _compile_java() -> str:
    """Returns the class path."""
    bindings = HERE.parents[2] / "bindings"
    libraries = os.environ.get("WALTZ_TEST_CLASSPATH", f"{bindings}/conformance/consumers/java/target/dependency/*")
    subprocess.run(["javac", "-cp", libraries, "-d", bindings / "target/measure", *HERE.glob("*.java")], check=True)
    return f"{libraries}:{bindings}/target/measure"
