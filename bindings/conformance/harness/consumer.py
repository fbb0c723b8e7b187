"""A consumer program, driven over its standard input and output. README.md describes the protocol."""

import contextlib
import subprocess
from collections.abc import Sequence
from pathlib import Path

from waltz_testkit.daemons import frozen

from .steps import Switch
from .submissions import Submission
from .waiting import TIMEOUT, until


class Output:
    """A stream that goes to a file, so that reading it returns all that the process has written so far."""

    def __init__(self, path: Path) -> None:
        self.path, self._start = path, 0

    def read(self) -> str:
        with self.path.open("rb") as file:
            file.seek(self._start)
            return file.read().decode(errors="replace")

    def forget(self) -> None:
        self._start = self.path.stat().st_size


class Consumer:
    """One instance of an application. It keeps the events and the log of the current scenario."""

    def __init__(self, command: Sequence[str], folder: Path) -> None:
        self._events, self.log = Output(folder / "events"), Output(folder / "log")
        self._replies = 0
        with self._events.path.open("wb") as events, self.log.path.open("wb") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=events, stderr=log, text=True)

    def send(self, *command: object) -> None:
        """Sends a command without waiting. Call `reply` once for each command."""
        print(*command, sep="\t", file=self._process.stdin, flush=True)

    def reply(self, timeout: float = TIMEOUT) -> str:
        def has_replied() -> bool:
            return len(self.events("ok")) > self._replies

        until(lambda: has_replied() or self._process.poll() is not None, "the consumer's reply", timeout)
        assert has_replied(), f"the consumer has exited with {self._process.returncode}:\n{self.log.read()[-4000:]}"
        self._replies += 1
        return self.events("ok")[self._replies - 1]

    def ask(self, *command: object) -> str:
        self.send(*command)
        return self.reply()

    def begin_decision(
        self, partition: int, gate: Switch | None = None, outcome: str = "append", query: str = ""
    ) -> None:
        """Starts a decision, which pauses in its snapshot while the gate is on."""
        self.send("decide", partition, gate.path if gate else "", outcome, query)

    def decide(self, partition: int, query: str = "") -> int:
        """Returns the id of the transaction that a decision has appended."""
        self.begin_decision(partition, query=query)
        reply = self.reply()
        assert reply.isdigit(), f"the decision has {reply}"
        return int(reply)

    def submit(self, *submissions: Submission) -> None:
        """Starts the decisions at the same time, and does not wait for their outcomes."""
        for submission in submissions:
            self.send("submit", *submission.arguments())
        for _ in submissions:
            self.reply()

    def call(self, submission: Submission) -> str:
        """Submits one decision, and returns its outcome."""
        self.submit(submission)
        return self.await_outcomes(submission)[0]

    def await_pending(self, count: int) -> None:
        """Waits until the client has this many calls that have not ended."""
        until(lambda: int(self.ask("pending")) >= count, f"{count} pending calls")

    def outcomes(self) -> dict[str, str]:
        """The outcomes of the submissions that have ended, by name."""
        return dict(event.split(" ", 1) for event in self.events("outcome"))

    def await_outcomes(self, *submissions: Submission) -> list[str]:
        names = [submission.name for submission in submissions]
        until(lambda: self.outcomes().keys() >= set(names), f"the outcomes of {names}")
        outcomes = self.outcomes()
        return [outcomes[name] for name in names]

    def events(self, name: str) -> list[str]:
        """The values of the events with this name, oldest first."""
        complete_lines = self._events.read().split("\n")[:-1]
        return [line.partition("\t")[2] for line in complete_lines if line.startswith(f"{name}\t")]

    def await_event(self, name: str) -> None:
        until(lambda: self.events(name), f"the event {name!r}")

    def arrivals(self, gate: Switch) -> int:
        """How often a script or a decision has reached the gate."""
        return self.events("waiting").count(str(gate.path))

    def attempts(self, transaction_id: int) -> int:
        """How often `apply` was called for the transaction."""
        return self.events("applying").count(str(transaction_id))

    def forget_output(self) -> None:
        self._events.forget()
        self.log.forget()
        self._replies = 0

    def frozen(self) -> contextlib.AbstractContextManager[None]:
        return frozen(self._process)

    def kill(self) -> None:
        self._process.kill()
        self._process.communicate()
