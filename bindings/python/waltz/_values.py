"""Locks, positions, queries and batches."""

import enum
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta, timezone
from typing import Final, NamedTuple, TypeAlias, TypeVar
from uuid import UUID

from ._native import Transaction, library

Data: TypeAlias = bytes | bytearray | memoryview | str
"""A text is stored as UTF-8."""

NOTHING: Final = -1
"""The mark before a partition's first transaction. Any other mark is the id of the last one."""

_Mark = TypeVar("_Mark", bound=int | None)

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MICROSECOND = timedelta(microseconds=1)


class _End(enum.Enum):
    END = "end"


END: Final = _End.END
"""Has a feed, or callbacks, begin after what is committed now."""


class Lock(NamedTuple):
    """A fact that transactions depend on or change: `Lock("account", 7)`, `Lock("user", "ada")`.

    A `UUID` is the same key as its canonical text.
    """

    name: str
    key: int | str | bytes | UUID

    @property
    def id(self) -> int:
        """Its hash, by which the log knows it."""
        bits: int = library.ask("lock", self)
        return bits % 2**64


class Match(NamedTuple):
    """An alternative of a query: transactions that have any of the events, and change all of the locks."""

    events: Sequence[str] = ()
    locks: Sequence[Lock] = ()


Query: TypeAlias = Match | Sequence[Match]


class Position(NamedTuple):
    """A mark with the id of its log. Whoever stores both is never fed another log."""

    mark: int
    log: str | None = None


Start: TypeAlias = int | Position | Mapping[int, int | Position] | datetime | _End


class History(NamedTuple):
    """The transactions that match a query, and the mark that they are complete up to."""

    transactions: list[Transaction]
    mark: int


class Record(NamedTuple):
    """A part of a batch."""

    header: int
    data: bytes


def partition_of(key: Data | UUID, partitions: int) -> int:
    """The partition of a key. All languages and releases agree on it. A `UUID` counts as its canonical text."""
    partition: int = library.ask("partition_of", str(key) if isinstance(key, UUID) else key, partitions)
    return partition


def batch(parts: Iterable[tuple[int, Data]]) -> bytes:
    """The data of one transaction that has several records, each with a header."""
    data: bytes = library.ask("write_batch", parts)
    return data


def records(data: bytes) -> list[Record]:
    """The records in the data of a `batch`."""
    return [Record(*record) for record in library.ask("read_batch", data)]


def position_of(place: int | Position) -> Position:
    position = Position(*place) if isinstance(place, tuple) else Position(place)
    checked_mark(position.mark)
    return position


def checked_mark(mark: _Mark) -> _Mark:
    """Refuses a `bool`, which Python counts as 0 or 1: as a mark, it would skip transactions or hide a conflict."""
    if mark is True or mark is False:
        raise TypeError(f"a mark is a transaction id or -1, not {mark}")
    return mark


def alternatives(query: Query | None) -> Sequence[Match] | None:
    return (query,) if isinstance(query, Match) else query


def micros(seconds: float | None) -> int | None:
    return None if seconds is None else max(0, round(seconds * 1e6))


def time_of(microseconds: int) -> datetime:
    return _EPOCH + microseconds * _MICROSECOND


def since_1970(time: datetime) -> int:
    return (time.astimezone(timezone.utc) - _EPOCH) // _MICROSECOND


def beginning(partition: int | None, after: Start) -> object:
    """Where a feed begins, as the native part takes it."""
    if after is END:
        return None
    if isinstance(after, datetime):
        return since_1970(after)
    if isinstance(after, Mapping):
        return [(one, *position_of(place)) for one, place in after.items()]
    if partition is not None:
        return [(partition, *position_of(after))]
    if after == NOTHING:
        return ()
    raise ValueError("a feed of all partitions begins after a mapping from partitions to their marks")
