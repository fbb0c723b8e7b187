"""Transactions as values, for atomic groups and named requests."""

import asyncio
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any, NamedTuple

from .._errors import Closed, WaltzError
from .._native import Object, Transaction
from .._support.tracing import with_trace
from .._values import Data, Lock


@dataclass(frozen=True)
class Draft:
    """A transaction for `append`, `append_group` or `append_once`. `Client.append` describes the fields."""

    data: Data
    _: KW_ONLY
    event: str | None = None
    header: int = 0
    labels: Mapping[str, str] | None = None
    write_locks: Sequence[Lock] = ()
    read_locks: Sequence[Lock] = ()
    append_locks: Sequence[Lock] = ()
    tags: Sequence[Lock] = ()

    def __post_init__(self) -> None:
        # The caller may reuse its lists, and a retry has to send the same locks.
        for name in ("write_locks", "read_locks", "append_locks", "tags"):
            object.__setattr__(self, name, tuple(getattr(self, name)))


class AppendedOnce(NamedTuple):
    """The id of a named request's last transaction, and whether an earlier attempt has appended it."""

    id: int
    repeated: bool


class Repeated(WaltzError):
    """A decision was discarded, because its request name is already in the log, in transaction `id`.

    The request has succeeded before, so there is nothing to retry. `fetch` returns what it has appended, and
    `answer` what its decision has returned, if that was a decision on entities with `store_answer`.
    """

    def __init__(self, id: int, _source: tuple[Object, int] | None = None, _answer: str | None = None) -> None:
        super().__init__(
            f"this request was already appended as transaction {id}; nothing was appended now. "
            "`fetch()` of this exception returns the first attempt's transactions"
        )
        self.id = id
        self._source = _source
        """The native client and the partition."""
        self._answer = _answer

    @property
    def has_answer(self) -> bool:
        """Whether the first attempt has stored its answer."""
        return self._answer is not None

    @property
    def answer(self) -> Any:
        """The first attempt's value, as `json.loads` returns it. Raises `AttributeError` unless `has_answer`."""
        if self._answer is None:
            raise AttributeError(
                f"transaction {self.id} has no stored answer, because its decision was made without `store_answer`: "
                "check `has_answer` first"
            )
        return json.loads(self._answer)

    def fetch(self) -> list[Transaction]:
        """Loads the first attempt's transaction, or its whole group in order, with the ids that it has chosen."""
        if self._source is None:
            raise Closed(f"this copy of the exception has no client: load transaction {self.id} with `Client.fetch`")
        client, partition = self._source
        group: list[Transaction] = []
        for id in range(self.id, -1, -1):
            (transaction,) = client.ask("fetch", partition, id)
            if group and not transaction.group_continues:
                break
            group.append(transaction)
        return group[::-1]

    async def fetch_async(self) -> list[Transaction]:
        """Like `fetch`, without blocking the event loop."""
        return await asyncio.to_thread(self.fetch)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.id, None, self._answer)


def alone(draft: Draft, header: int, *fields: object) -> list[Draft]:
    """The group for a call of `append` with a draft. Refuses arguments that the draft's own fields would replace."""
    if header or any(field is not None for field in fields):
        raise TypeError("`append` got a `Draft` and further fields: set the event, labels and locks in the `Draft`")
    return [draft]


def members(drafts: Draft | Iterable[Draft]) -> list[Draft]:
    group = [drafts] if isinstance(drafts, Draft) else list(drafts)
    if not group:
        raise ValueError("a group needs at least one transaction")
    for draft in group:
        if not isinstance(draft, Draft):
            raise TypeError(
                f"each transaction of a group has to be a `waltz.Draft`, not a `{type(draft).__name__}`. "
                "A timer gives one from `after`, `at` or `cancel`"
            )
    return group


def group_arguments(drafts: Draft | Iterable[Draft], unless: object, trace: dict[str, str]) -> tuple[object, ...]:
    """The arguments of the native library: the first transaction with the condition, and a list of the others."""

    def fields(draft: Draft, condition: object) -> tuple[object, ...]:
        locks = draft.write_locks, draft.read_locks, draft.append_locks
        return draft.data, draft.header, draft.event, with_trace(draft.labels, trace), *locks, condition, draft.tags

    first, *following = members(drafts)
    return *fields(first, unless), [fields(draft, None) for draft in following]
