"""Locks, positions, queries and batches."""

import enum
from collections.abc import Iterable, Mapping, Sequence
from datetime import MAXYEAR, MINYEAR, UTC, datetime, timedelta
from typing import Final, NamedTuple
from uuid import UUID

from ._native import Transaction, library

type Data = bytes | bytearray | memoryview | str
"""The payload of a transaction. A `str` is stored as UTF-8."""

NOTHING: Final = -1
"""The mark before a partition's first transaction. Any other mark is the id of the last included transaction."""


_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)


class _End(enum.Enum):
    END = "end"


END: Final = _End.END
"""A start position for a feed or callbacks that skips all transactions committed so far."""


class Lock(NamedTuple):
    """A conflict key that transactions depend on or change: `Lock("account", 7)`, `Lock("user", "ada")`.

    Locks are never held: the server only checks them at the append. A `UUID` is the same key as its canonical string.
    """

    name: str
    key: int | str | bytes | UUID

    @property
    def id(self) -> int:
        """The 64-bit hash that identifies the lock in the log."""
        bits: int = library.ask("lock", self)
        return bits % 2**64


class Match(NamedTuple):
    """One alternative of a query: matches transactions that have any of the `events` and change all of the `locks`.

    An empty `events` matches any event.
    """

    events: Sequence[str] = ()
    locks: Sequence[Lock] = ()


type Query = Match | Sequence[Match]


class Position(NamedTuple):
    """A mark together with the id of its log. Storing both lets the client refuse to resume on a different log."""

    mark: int
    log: str | None = None


type Start = int | Position | Mapping[int, int | Position] | datetime | _End


class History(NamedTuple):
    """The transactions that match a query, and the mark up to which that list is complete."""

    transactions: list[Transaction]
    mark: int


class Record(NamedTuple):
    """One of several records that `batch` packs into one transaction."""

    header: int
    data: bytes


def partition_of(key: Data | UUID, partitions: int) -> int:
    """Returns a key's partition, the same in all languages and versions. A `UUID` counts as its canonical string."""
    partition: int = library.ask("partition_of", key_of(key), partitions)
    return partition


def key_of(key: Data | UUID) -> Data:
    return str(key) if isinstance(key, UUID) else key


def batch(parts: Iterable[tuple[int, Data]]) -> bytes:
    """Encodes several `(header, data)` records as the data of one transaction."""
    data: bytes = library.ask("write_batch", parts)
    return data


def records(data: bytes) -> list[Record]:
    """Decodes transaction data that was encoded by `batch`."""
    return [Record(*record) for record in library.ask("read_batch", data)]


def position_of(place: int | Position) -> Position:
    position = Position(*place) if isinstance(place, tuple) else Position(place)
    checked_mark(position.mark)
    return position


def checked_mark[M: int | None](mark: M) -> M:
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
    if time.utcoffset() is None:
        # Python can't convert local times at the ends of its range, such as `datetime.min`.
        time = time.astimezone() if MINYEAR < time.year < MAXYEAR else time.replace(tzinfo=UTC)
    return (time - _EPOCH) // _MICROSECOND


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
    raise ValueError("a feed of all partitions needs a mapping from partitions to marks as `after`")
