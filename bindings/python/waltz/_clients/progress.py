"""The progress of a rebuild, or of a client that catches up. The native library computes it."""

from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any


@dataclass(frozen=True)
class RebuildProgress:
    """How far a copy has come, summed over its partitions. `str` gives one line."""

    applied: int
    """How many transactions the copy has, including those of earlier runs."""
    total: int
    """How many transactions the log had when it was last asked, including trimmed ones."""
    per_second: int | None
    """Transactions applied per second, over about 30 s. `None` until there are two measurements."""
    time_left: timedelta | None
    """The estimated time until the copy has caught up. `None` while the lag does not shrink, or with a problem."""
    caught_up: bool
    """The copy has applied, within a second, everything that was committed when this report began."""
    problem: str | None
    """Why a partition makes no progress, such as an outage or an error of `apply`. The client keeps trying."""
    _text: str = field(repr=False)

    def __str__(self) -> str:
        return self._text


def progress_of(reply: list[Any]) -> RebuildProgress:
    applied, total, per_second, microseconds, caught_up, problem, text = reply
    time_left = None if microseconds is None else timedelta(microseconds=microseconds)
    return RebuildProgress(applied, total, per_second, time_left, bool(caught_up), problem, text)
