"""The consumer's side of the protocol, shared by all Python drivers. README.md describes it."""

import contextlib
import logging
import os
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Protocol

import waltz

ALL_ROWS = waltz.Lock("rows", 0)
POLL_INTERVAL = 0.005


class Actions(Protocol):
    """The verbs of a script, in the idiom of one driver. An instance belongs to one call of `apply`.

    Frameworks also have `hook`, which takes a name.
    """

    def insert(self, note: str | None) -> None: ...
    def sql(self, statement: str) -> None: ...
    def savepoints(self) -> None: ...
    def commit(self) -> None: ...
    def raw_commit(self) -> None: ...
    def raw_rollback(self) -> None: ...


@dataclass(frozen=True)
class Request:
    """The arguments of the command `decide`."""

    partition: int
    gate: str
    outcome: str
    query: str

    def conclude(self, decision: waltz.Decision, count: int) -> int:
        emit("counted", count)
        if self.outcome == "raise":
            raise LookupError(f"scripted refusal at {count} rows")
        if self.outcome == "append":
            decision.append(f"insert\t{count}\traise\t", write_locks=[ALL_ROWS])
        return count


class Application(Protocol):
    @property
    def client(self) -> waltz.Client: ...
    def decide(self, request: Request) -> waltz.Decided[int]: ...
    def close(self) -> None: ...


@dataclass(frozen=True)
class Step:
    verb: str
    argument: str
    on_error: str
    switch: str

    @contextlib.contextmanager
    def handling_errors(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            emit("raised", repr(error))
            if self.on_error != "swallow":
                raise


def emit(name: str, value: object) -> None:
    # One write, so that the lines of different threads don't mix.
    sys.stdout.write(f"{name}\t{' '.join(str(value).split())}\n")
    sys.stdout.flush()


def steps_of(transaction: waltz.Transaction) -> Iterator[Step]:
    emit("applying", transaction.id)
    for line in transaction.data.decode().splitlines():
        step = Step(*line.split("\t"))
        if not step.switch or os.path.exists(step.switch):
            yield step


def run_script(transaction: waltz.Transaction, actions: Actions) -> None:
    for step in steps_of(transaction):
        with step.handling_errors():
            match step.verb:
                case "fail":
                    raise RuntimeError("scripted failure")
                case "wait":
                    wait_at(step.argument)
                case "sleep":
                    time.sleep(int(step.argument))
                case "insert_null":
                    actions.insert(None)
                case "insert" | "sql" | "hook":
                    getattr(actions, step.verb)(step.argument)
                case _:
                    getattr(actions, step.verb)()


def wait_at(gate: str) -> None:
    emit("waiting", gate)
    while os.path.exists(gate):
        time.sleep(POLL_INTERVAL)


def reply_to(decided: waltz.Decided[int]) -> str:
    return f"declined {decided.value}" if decided.id is None else str(decided.id)


def read_command() -> list[str]:
    """The end of the input means that the harness is gone, so it counts as `stop`."""
    return (sys.stdin.readline() or "stop").rstrip("\n").split("\t")


def serve(start: Callable[[str, str, bool], Application]) -> None:
    """Serves one application from `start` to `stop`. An exception ends the process, which the harness reports."""
    logging.basicConfig()
    _, server, url, statements = read_command()
    application = start(server, url, statements == "prepared")
    emit("ok", "")
    while (command := read_command()) != ["stop"]:
        emit("ok", _answer(application, command))
    application.close()
    emit("ok", "")


def _answer(application: Application, command: list[str]) -> object:
    match command:
        case ["mount", *partitions]:
            application.client.set_partitions([int(partition) for partition in partitions])
        case ["unmount"]:
            application.client.set_partitions([])
        case ["flush"]:
            application.client.flush()
        case ["stall", partition]:
            return application.client.standstills.get(int(partition), "")
        case ["decide", partition, *arguments]:
            try:
                return reply_to(application.decide(Request(int(partition), *arguments)))
            except Exception as error:
                return f"failed {error!r}"
        case _:
            raise ValueError(f"unknown command {command}")
    return ""
