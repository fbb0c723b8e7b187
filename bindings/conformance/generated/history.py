"""What a run of a case has recorded. All times are those of `time.monotonic`."""

import math
from dataclasses import dataclass, field
from datetime import datetime

import waltz

from .events import Event, Readings
from .rows import Rows


class Fault(Exception):
    """Waltz has broken a rule. Shrinking keeps a smaller case only if its fault is of the same `kind`."""

    def __init__(self, kind: str, details: str) -> None:
        super().__init__(f"{kind}: {details}")
        self.kind = kind
        self.history: History | None = None


@dataclass
class Application:
    """One call of `apply`. It has no readings if it has failed."""

    began: float
    ended: float = math.inf
    readings: Readings | None = None


@dataclass
class Outcome:
    """What happened to one call or append."""

    began: float
    ended: float = math.inf
    is_impatient: bool = False
    readings: Readings | None = None
    """What the last execution of the decision has read. That is also the caller's answer."""
    decided: float = math.inf
    """When that execution had read its rows."""
    applications: list[Application] = field(default_factory=list)
    """Those that followed the last execution of the decision, in any instance."""
    id: int | None = None
    is_applied: bool = False
    """Whether the call has returned with the promise that its transaction is in the database."""
    error: Exception | None = None

    @property
    def has_timed_out(self) -> bool:
        return isinstance(self.error, waltz.TimedOut | waltz.InDoubt)


@dataclass(frozen=True)
class Entry:
    """A transaction in the log."""

    id: int
    time: datetime | None
    event: Event


@dataclass
class History:
    outcomes: dict[int, Outcome] = field(default_factory=dict)
    """By the position in the schedule."""
    holds: list[tuple[float, float]] = field(default_factory=list)
    """From when and until when other sessions held locks."""
    logs: list[list[Entry]] = field(default_factory=list)
    """By partition."""
    tables: tuple[Rows, ...] = ()
    """The rows after all transactions were applied."""
