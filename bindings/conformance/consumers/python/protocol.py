"""The consumer's side of the protocol, shared by all Python drivers. README.md describes it."""

import contextlib
import io
import logging
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Protocol

import waltz

ALL_ROWS = waltz.Lock("rows", 0)
UNRELATED = waltz.Lock("unrelated", 0)
POLL_INTERVAL = 0.005
ENFORCE_FOREIGN_KEYS = "PRAGMA foreign_keys = ON"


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


class Reads(Protocol):
    """The verbs of a decision, in the idiom of one driver. An instance belongs to one snapshot.

    Some drivers also have `call`, which takes the name of a stored function.
    """

    def sql(self, statement: str) -> None: ...
    def query(self, query: str) -> int: ...
    def cursor(self, query: str) -> int: ...
    def copy(self, statement: str) -> int: ...


@dataclass(frozen=True)
class Settings:
    """The arguments of the command `start`."""

    server: str
    url: str
    statements: str
    trials: str
    partitions: str
    mount_timeout: str
    generated_columns: str
    owned_tables: str

    @property
    def prepares(self) -> bool:
        return self.statements == "prepared"

    @property
    def tables(self) -> list[str]:
        return self.owned_tables.split(",")

    def of_database(self) -> dict[str, Any]:
        """The keyword arguments that every `Database` takes."""
        return {
            "events": ["*"],
            "trials": self.trials or False,
            "independent_partitions": self.partitions == "independent",
            "generated_columns": self.generated_columns.split(","),
        }

    def of_client(self) -> dict[str, Any]:
        """The keyword arguments of `waltz.connect`, apart from the callbacks."""
        return {"server": self.server, "partitions": "none", "mount_timeout": self.mount_timeout}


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


@dataclass(frozen=True)
class Submission:
    """The arguments of the command `submit`, after the name."""

    partition: int
    seconds: str
    header: str
    lock: str
    gate: str
    reads: str
    script: str

    @property
    def timeout(self) -> int | None:
        return int(self.seconds) if self.seconds else None

    def each_read(self) -> Iterator[tuple[str, str]]:
        """Yields each verb with its argument, and raises at `fail`."""
        for read in self.reads.split("~"):
            verb, _, argument = read.partition("|")
            if verb == "fail":
                raise LookupError("scripted refusal")
            yield verb, argument

    def decide(self, decision: waltz.Decision, reads: Reads) -> int:
        wait_at(self.gate)
        value = 0
        for verb, argument in self.each_read():
            if verb == "sql":
                reads.sql(argument)
            else:
                value = getattr(reads, verb)(argument)
        return self.conclude(decision, value)

    def conclude(self, decision: waltz.Decision, value: int) -> int:
        if value >= 0:
            script = self.script.replace("|", "\t").replace("~", "\n").replace("{}", str(value))
            read, write = ([], [ALL_ROWS]) if self.lock == "locked" else ([UNRELATED], [])
            decision.append(script, header=int(self.header), read_locks=read, write_locks=write)
        return value


class Application(Protocol):
    @property
    def client(self) -> waltz.Client: ...
    def decide(self, request: Request) -> waltz.Decided[int]: ...
    def submit(self, submission: Submission) -> waltz.Decided[int]: ...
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
    os.write(sys.stdout.fileno(), f"{name}\t{' '.join(str(value).split())}\n".encode())


def id_of(transaction: waltz.Transaction) -> int:
    """Reading the id changes the course of a trial, so the header says whether to read it."""
    return -1 if transaction.header == 1 else transaction.id


def steps_of(transaction: waltz.Transaction) -> Iterator[Step]:
    emit("applying", id_of(transaction))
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


def read_copy(cursor: Any, statement: str) -> int:
    """Implements the verb `copy` on a cursor of psycopg or psycopg2."""
    if hasattr(cursor, "copy_expert"):
        output = io.StringIO()
        cursor.copy_expert(statement, output)
        return int(output.getvalue())
    with cursor.copy(statement) as copy:
        return int(b"".join(copy))


def wait_at(gate: str) -> None:
    emit("waiting", gate)
    while os.path.exists(gate):
        time.sleep(POLL_INTERVAL)


def reply_to(decided: waltz.Decided[int]) -> str:
    return f"declined {decided.value}" if decided.id is None else str(decided.id)


def describe(error: BaseException) -> str:
    return f"{error!r} from {describe(error.__cause__)}" if error.__cause__ else repr(error)


def read_command() -> list[str]:
    """The end of the input means that the harness is gone, so it counts as `stop`."""
    return (sys.stdin.readline() or "stop").rstrip("\n").split("\t")


def serve(start: Callable[[Settings], Application]) -> None:
    """Serves one application from `start` to `stop`. An exception ends the process, which the harness reports."""
    logging.basicConfig()
    application = start(Settings(*read_command()[1:]))
    emit("ok", "")
    while (command := read_command()) != ["stop"]:
        emit("ok", _answer(application, command))
    application.close()
    emit("ok", "")


def _outcome_of(call: Callable[[], waltz.Decided[int]]) -> str:
    try:
        return reply_to(call())
    except Exception as error:
        return f"failed {describe(error)}"


def _submit(application: Application, name: str, submission: Submission) -> None:
    emit("outcome", f"{name} {_outcome_of(lambda: application.submit(submission))}")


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
        case ["health"]:
            return application.client.health.problem or ""
        case ["pending"]:
            return application.client.pending
        case ["decide", partition, *arguments]:
            return _outcome_of(lambda: application.decide(Request(int(partition), *arguments)))
        case ["submit", name, partition, *arguments]:
            submission = Submission(int(partition), *arguments)
            threading.Thread(target=_submit, args=(application, name, submission), daemon=True).start()
        case _:
            raise ValueError(f"unknown command {command}")
    return ""
