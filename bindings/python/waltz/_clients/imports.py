"""Passes the rows of an import to the native library, in batches. The library has all the rules."""

import contextlib
from collections.abc import AsyncIterable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from datetime import datetime
from typing import Any, NamedTuple
from uuid import UUID

from .._native import Object
from .._support.functions import require_synchronous
from .._support.loop import Calls
from .._values import Data, Lock, checked_mark, since_1970

_BATCH_ROWS = 2048
_BATCH_BYTES = 4 << 20


@dataclass(slots=True)
class Row:
    """A row for `Client.import_rows`, which becomes one transaction.

    `key` identifies it within the import, as a primary key does, and 17 is the same key as "17". The log stores only
    hashes of it. Every run must choose the same `partition` for a key. `locks` are append locks, and `time` is when
    the event originally happened, with a time zone. `Client.append` describes the other fields.
    """

    key: str | int | UUID
    data: Data
    _: KW_ONLY
    partition: int
    event: str | None = None
    header: int = 0
    labels: Mapping[str, str] | None = None
    locks: Sequence[Lock] = ()
    tags: Sequence[Lock] = ()
    time: datetime | None = None


class ImportProgress(NamedTuple):
    """How far a run of an import has come."""

    read: int
    """The rows that this run has taken from its source."""
    appended: int
    """The rows that this run has appended. The keys of the others were in the log already."""
    stored: int
    """The import's rows in the log, from all runs. If it is less than `read`, the source repeats keys."""


type OnProgress = Callable[[ImportProgress], object] | None


def import_options(id: str, jobs: bool, since: Mapping[int, int] | None, strict: bool) -> tuple[object, ...]:
    return id, jobs, [(partition, checked_mark(mark)) for partition, mark in (since or {}).items()], strict


def run_import(
    client: Object,
    options: tuple[object, ...],
    rows: Iterable[Row],
    progress: OnProgress,
    call: str = "import",
    serving: Object | None = None,
) -> ImportProgress:
    """The database of the `serving` client checks and records the import, as if that client ran it."""
    batch = _Batch(progress)
    native = client.ask(call, *options)
    announcer = None if serving is None else serving.ask("import", *options)

    def send() -> None:
        nonlocal announcer
        with batch.take(native) as fields:
            if announcer is not None and announcer.ask("announce", *fields):
                announcer = None
            reply = native.ask("add", *fields)
        batch.report(reply)

    for row in rows:
        if batch.push(row):
            send()
    send()
    return batch.report(native.ask("finish"))


async def run_import_async(
    calls: Calls,
    client: Object,
    options: tuple[object, ...],
    rows: Iterable[Row] | AsyncIterable[Row],
    progress: OnProgress,
    call: str = "import",
) -> ImportProgress:
    batch = _Batch(progress)
    native = await calls.ask(client, call, options)

    async def send() -> None:
        with batch.take(native) as fields:
            reply = await calls.ask(native, "add", tuple(fields))
        batch.report(reply)

    if isinstance(rows, AsyncIterable):
        async for row in rows:
            if batch.push(row):
                await send()
    else:
        for row in rows:
            if batch.push(row):
                await send()
    await send()
    return batch.report(await calls.ask(native, "finish"))


class _Batch:
    """Collects rows in the form that the native library takes, and names a row that has none."""

    def __init__(self, progress: OnProgress) -> None:
        if progress is not None:
            require_synchronous(progress, "progress")
        self._progress = progress
        self._rows: list[tuple[Any, ...]] = []
        self._bytes = self._count = 0

    def push(self, row: Row) -> bool:
        """Returns whether the batch is full."""
        self._count += 1
        if not isinstance(row, Row):
            raise ValueError(f"row {self._count} is a {type(row).__name__}, and has to be a `waltz.Row`")
        try:
            self._rows.append(_fields(row))
            self._bytes += len(row.data)
        except (AttributeError, TypeError, ValueError) as error:
            raise _bad_row(self._count, row.key, error) from error
        return len(self._rows) >= _BATCH_ROWS or self._bytes >= _BATCH_BYTES

    @contextlib.contextmanager
    def take(self, native: Object) -> Iterator[list[tuple[Any, ...]]]:
        """Empties the batch, for one call. If its arguments can't be converted, finds the row that is at fault."""
        rows = self._rows
        self._rows = []
        self._bytes = 0
        try:
            yield rows
        except TypeError, ValueError:
            for number, fields in enumerate(rows, self._count - len(rows) + 1):
                try:
                    native.ask("convert", fields)
                except (TypeError, ValueError) as error:
                    raise _bad_row(number, fields[0], error) from error
            raise

    def report(self, reply: list[int]) -> ImportProgress:
        progress = ImportProgress(*reply)
        if self._progress is not None:
            self._progress(progress)
        return progress


def _fields(row: Row) -> tuple[Any, ...]:
    """Copies what is mutable, because the source may reuse it for its next row."""
    key = row.key
    data = row.data
    time = row.time
    if isinstance(key, bool) or not isinstance(key, (int, str, UUID)):
        raise TypeError("its key has to be a string, an integer or a UUID")
    if not isinstance(data, (str, bytes)):
        data = bytes(memoryview(data))
    if time is not None and not isinstance(time, datetime):
        raise TypeError("its time has to be a datetime")
    return (
        # `str` of a member of an enum would be its name.
        key if isinstance(key, str) else str(key if isinstance(key, UUID) else int(key)),
        row.partition, None if time is None else since_1970(time), _machine_dependence(row),
        data, row.header, row.event, tuple(row.labels.items()) if row.labels else None,
        None, None, tuple(row.locks), None, tuple(row.tags),
    )  # fmt: skip


def _machine_dependence(row: Row) -> str | None:
    """Explains why another machine would make a different transaction of this row."""
    if row.time is not None and row.time.utcoffset() is None:
        return "its time has no `tzinfo`, so it depends on this machine's time zone"
    if not isinstance(row.data, (str, bytes)) and memoryview(row.data).itemsize > 1:
        return "its data consists of numbers, so it depends on this machine's byte order"
    return None


def _bad_row(number: int, key: object, error: Exception) -> ValueError:
    return ValueError(f"row {number}, with the key {key!r}, can't be imported: {error}")
