"""What a decision concludes from the rows that it has read, and the event that it appends."""

import json
from dataclasses import asdict, dataclass

from .case import Append, Call, Case, Flaw
from .footprints import is_private
from .rows import Rows

Readings = tuple[Rows, ...]
"""The result of each read of a decision, or of an `apply`."""


@dataclass(frozen=True)
class Event:
    number: int
    """The position of the call or append in the schedule."""
    operation: int | None
    partition: int
    slot: int
    amount: int
    parent_tag: int | None = None
    parent: str | None = None
    """The generated key of a row that the decision has read."""
    flaw: Flaw | None = None
    flawed_table: int = 0

    def encode(self) -> bytes:
        return json.dumps(asdict(self)).encode()

    @staticmethod
    def decode(data: bytes) -> Event:
        return Event(**json.loads(data))


def digest(rows: Rows) -> int:
    """A number that depends on each row, so that a wrong read leads to a wrong write."""
    return sum(1 + (row.amount or 0) for row in rows)


def conclude(case: Case, number: int, call: Call, readings: Readings) -> Event | None:
    """Returns `None` to decline."""
    operation = case.operations[call.operation]
    total = number + sum(map(digest, readings))
    if not operation.steps or (operation.declines != "never" and total % 3 == 0):
        return None
    # Another partition could delete any other parent before the event is applied.
    parents = [
        row
        for read, rows in zip(operation.reads, readings, strict=True)
        if read.table == 0 and is_private(case, read)
        for row in rows
    ]
    return Event(
        number,
        call.operation,
        call.partition,
        call.slot,
        amount=1 + total % 97,
        parent_tag=parents[-1].tag if parents else None,
        parent=parents[-1].key.value if parents else None,
        flaw=call.flaw,
        flawed_table=call.flawed_table,
    )


def event_of(number: int, append: Append) -> Event:
    return Event(number, append.operation, append.partition, append.slot, amount=1 + number)
