"""Decisions: functions that compute a transaction, as often as it takes."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Generic, TypeVar

from ._errors import failure_of
from ._native import Object
from ._values import Data, Lock, Query, alternatives

T = TypeVar("T")


class Decision:
    """One execution of a submitted function. Unless the function calls `append`, it declines."""

    __slots__ = ("_asker", "_draft", "_read_at", "mark", "partition")

    def __init__(self, partition: int, mark: int, asker: Object) -> None:
        self.partition = partition
        self.mark = mark
        """What the client had applied before. The locks are checked against it."""
        self._asker = asker
        self._read_at = mark
        self._draft: tuple[object, ...] | None = None

    def append(
        self,
        data: Data,
        *,
        event: str | None = None,
        header: int = 0,
        labels: Mapping[str, str] | None = None,
        write_locks: Iterable[Lock] | None = None,
        read_locks: Iterable[Lock] | None = None,
        append_locks: Iterable[Lock] | None = None,
        unless: Query | None = None,
    ) -> None:
        """Says what is appended when the function returns. `Client.append` describes the arguments."""
        if self._draft is not None:
            raise ValueError("a decision appends one transaction; `waltz.batch` puts several records in one")
        locks = write_locks, read_locks, append_locks
        self._draft = data, header, event, labels.items() if labels else None, *locks, alternatives(unless)

    def computed_at(self, mark: int) -> None:
        """Names the mark of a state that was read. The oldest of all marks counts."""
        self._read_at = min(self._read_at, mark)

    def _finish(self) -> None:
        if self._draft is None:
            self._asker.ask("done")
        else:
            self._asker.ask("append", self._read_at, *self._draft)

    def _fail(self, error: BaseException) -> None:
        self._asker.ask("fail", *failure_of(error), 0)


@dataclass(frozen=True)
class Decided(Generic[T]):
    """What the last execution has returned, and the id of its transaction unless it declined."""

    value: T
    id: int | None
