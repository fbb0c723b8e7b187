"""A recorder for the dynamic consistency boundaries (DCB) of the package `eventsourcing`.

Set `PERSISTENCE_MODULE` to `waltz.eventsourcing`. An application's events are the transactions of one partition. An
event's position is its transaction id plus one, its type is the event name, and the tag `T` is the lock `tag=T`.

The records that Waltz itself appends, such as those of workers, are not events: reads, subscriptions and append
conditions ignore them, and they leave gaps in the positions.
"""

import contextlib
from collections.abc import Iterable, Iterator, Sequence

from eventsourcing.dcb.api import (
    DCBAppendCondition,
    DCBEvent,
    DCBQuery,
    DCBReadResponse,
    DCBRecorder,
    DCBSequencedEvent,
    DCBSubscription,
)
from eventsourcing.dcb.persistence import DCBInfrastructureFactory
from eventsourcing.persistence import IntegrityError, OperationalError, ProgrammingError, TrackingRecorder
from eventsourcing.utils import Environment, EnvType

from ._clients.blocking import Client, connect
from ._errors import Conflict, WaltzError
from ._execution.draft import Draft
from ._native import Transaction
from ._support.process import PerProcess
from ._values import History, Lock, Match

__all__ = ["WaltzFactory", "WaltzRecorder"]

_TAG = "tag"
_PAGE_EVENTS = 1000
# How often an append is sent again after a failover has lost it, or a record of Waltz has failed its condition.
_RETRIES = 10


class WaltzRecorder(DCBRecorder):
    """Stores events in one partition. Any number of threads and processes may append to it.

    A failed condition raises `IntegrityError`. Any other failure raises `OperationalError`, whose `__cause__` is the
    client's exception. The events may have been appended only if that is `waltz.InDoubt`.
    """

    def __init__(self, client: Client | PerProcess[Client], partition: int = 0) -> None:
        self._clients = client
        self._partition = partition

    @property
    def _client(self) -> Client:
        return self._clients if isinstance(self._clients, Client) else self._clients.get()

    def read(
        self, query: DCBQuery | None = None, *, after: int | None = None, limit: int | None = None
    ) -> DCBReadResponse:
        matches = _matches(query)
        if limit is not None:
            found, _ = self._first_events(matches, _mark(after), limit)
            return _Response(iter(found), found[-1].id if found else -1)
        found, mark = self._history(matches, _mark(after), _PAGE_EVENTS)
        with _translated_errors():
            end = mark if len(found) < _PAGE_EVENTS else self._client.end_of(self._partition)
        return _Response(_events_among(self._pages(matches, History(found, mark), end)), end)

    def append(self, events: Sequence[DCBEvent], condition: DCBAppendCondition | None = None) -> int:
        if not events or not all(event.type for event in events):
            raise ProgrammingError("an append needs at least one event, and each event needs a type")
        drafts = [Draft(event.data, event=event.type, tags=_locks(event.tags)) for event in events]
        with _translated_errors():
            if condition is None:
                return self._client.append_group(self._partition, drafts, retries=_RETRIES) + 1
            return self._append_unless(drafts, condition) + 1

    def _append_unless(self, drafts: list[Draft], condition: DCBAppendCondition) -> int:
        query = condition.fail_if_events_match
        at = _mark(condition.after)
        unless = _matches(query)
        retries_left = _RETRIES
        while True:
            try:
                return self._client.append_group(self._partition, drafts, unless=unless, at=at, retries=_RETRIES)
            except Conflict as conflict:
                if not conflict.exact:
                    raise
                if not _matches_everything(query):
                    raise IntegrityError(condition) from conflict
                # The log also matches Waltz's own records against such a query.
                found, at = self._first_events(unless, at, 1)
                if found:
                    raise IntegrityError(condition) from conflict
                if (retries_left := retries_left - 1) < 0:
                    raise

    def subscribe(self, query: DCBQuery | None = None, *, after: int | None = None) -> DCBSubscription[WaltzRecorder]:
        with _translated_errors():
            return _Subscription(self, query, after)

    def _history(self, matches: list[Match], after: int, limit: int) -> History:
        with _translated_errors():
            return self._client.history(self._partition, matches, after=after, limit=limit)

    def _first_events(self, matches: list[Match], after: int, limit: int) -> tuple[list[Transaction], int]:
        """Returns the first `limit` events. If there are fewer, the mark says how far the log was searched."""
        found: list[Transaction] = []
        size = limit
        while True:
            page, after = self._history(matches, after, size)
            found += _events_among(page)
            if len(found) >= limit or len(page) < size:
                return found[:limit], after
            size = _PAGE_EVENTS

    def _pages(self, matches: list[Match], page: History, end: int) -> Iterator[Transaction]:
        yield from page.transactions
        while page.mark < end:
            page = self._history(matches, page.mark, _PAGE_EVENTS)
            yield from (transaction for transaction in page.transactions if transaction.id <= end)


class WaltzFactory(DCBInfrastructureFactory[TrackingRecorder]):
    """Connects with the application's settings `WALTZ_SERVER`, `WALTZ_LOG` and `WALTZ_PARTITION` (default 0).

    The environment variables `WALTZ_CLIENT_…` configure everything else. Each process connects at its first call.
    """

    def __init__(self, env: Environment | EnvType | None) -> None:
        super().__init__(env)
        self._partition = int(self.env.get("WALTZ_PARTITION") or 0)
        self._opened = contextlib.ExitStack()
        self._clients = PerProcess(self._connect)

    def _connect(self) -> Client:
        server = self.env.get("WALTZ_SERVER")
        log = self.env.get("WALTZ_LOG")
        return self._opened.enter_context(connect(server, log=log, partitions=[self._partition]))

    def dcb_recorder(self) -> DCBRecorder:
        return WaltzRecorder(self._clients, self._partition)

    def close(self) -> None:
        self._opened.close()


class _Response(DCBReadResponse):
    def __init__(self, transactions: Iterator[Transaction], mark: int) -> None:
        self._transactions = transactions
        self._mark = mark

    @property
    def head(self) -> int | None:
        return self._mark + 1 or None

    def __next__(self) -> DCBSequencedEvent:
        return _event(next(self._transactions))


class _Subscription(DCBSubscription[WaltzRecorder]):
    def __init__(self, recorder: WaltzRecorder, query: DCBQuery | None, after: int | None) -> None:
        super().__init__(recorder, query, after)
        self._feed = recorder._client.feed(recorder._partition, _mark(after), query=_matches(query))
        self._transactions = _events_among(self._feed)

    def __next__(self) -> DCBSequencedEvent:
        with _translated_errors():
            transaction = next(self._transactions, None)
        if transaction is None:
            raise StopIteration
        return _event(transaction)

    def stop(self) -> None:
        super().stop()
        self._feed.close()


@contextlib.contextmanager
def _translated_errors() -> Iterator[None]:
    try:
        yield
    except WaltzError as error:
        raise OperationalError(str(error)) from error


def _mark(position: int | None) -> int:
    return (position or 0) - 1


def _locks(tags: Sequence[str]) -> list[Lock]:
    return [Lock(_TAG, tag) for tag in tags]


def _matches(query: DCBQuery | None) -> list[Match]:
    """A query without items matches every event."""
    return [Match(item.types, _locks(item.tags)) for item in query.items] if query and query.items else [Match()]


def _matches_everything(query: DCBQuery) -> bool:
    return not query.items or not all(item.types or item.tags for item in query.items)


def _events_among(transactions: Iterable[Transaction]) -> Iterator[Transaction]:
    return filter(lambda transaction: transaction.event_kind == "application", transactions)


def _event(transaction: Transaction) -> DCBSequencedEvent:
    tags = [key for name, _, key in (tag.partition("=") for tag in transaction.tags) if name == _TAG]
    event = DCBEvent(type=transaction.event or "", data=transaction.data, tags=tags)
    return DCBSequencedEvent(event=event, position=transaction.id + 1)
