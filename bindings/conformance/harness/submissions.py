"""Decisions that a consumer runs concurrently, with the command `submit`."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from .steps import Step, Switch

VALUE = "{}"
"""In a step, this stands for the number that the decision has read."""

UNREAD_ID = -1
"""What `apply` stores as the id of a transaction if it must not read the real id."""


@dataclass(frozen=True)
class Read:
    """One step of a decision. README.md lists the verbs."""

    verb: str
    argument: str = ""


def query(text: str) -> Read:
    """Reads one number."""
    return Read("query", text)


def statement(text: str) -> Read:
    """Executes a statement whose rows are not needed."""
    return Read("sql", text)


ANY_NUMBER = query("SELECT COUNT(*) FROM counters")
"""For a decision that always appends."""
NEGATIVE_NUMBER = query("SELECT -COUNT(*) FROM counters")
"""For a decision that always declines."""


@dataclass(frozen=True)
class Submission:
    """Performs the reads. Declines if the last number that it has read is negative, and otherwise appends the steps."""

    name: str
    partition: int
    reads: Sequence[Read]
    steps: Sequence[Step]
    reads_id: bool = False
    """Whether `apply` reads the transaction's id, which is a guess in a trial."""
    has_lock: bool = False
    """Whether it locks the rows. Otherwise it names only a lock that nobody writes, which protects nothing."""
    gate: Switch | None = None
    timeout: int | None = None
    """In seconds."""

    def stored_id(self, id: int) -> int:
        return id if self.reads_id else UNREAD_ID

    def arguments(self) -> list[object]:
        script = "~".join(map(str, self.steps)).replace("\t", "|")
        header, lock = 0 if self.reads_id else 1, "locked" if self.has_lock else "unlocked"
        reads = "~".join(f"{read.verb}|{read.argument}" for read in self.reads)
        gate = self.gate.path if self.gate else ""
        return [self.name, self.partition, self.timeout or "", header, lock, gate, reads, script]


def assert_failed(outcome: str, error: str) -> None:
    assert re.match(f"(?i)failed .*({error})", outcome), outcome
