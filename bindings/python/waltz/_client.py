"""The client for programs of threads."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import TypeVar

from ._callbacks import Callbacks
from ._connection import Connection, Reading, Server, positions_of
from ._decision import Decided, Decision
from ._errors import ApplicationFailed
from ._native import Pending, Transaction
from ._values import (
    NOTHING,
    Data,
    History,
    Lock,
    Position,
    Query,
    Start,
    alternatives,
    beginning,
    micros,
    position_of,
)

T = TypeVar("T")


def connect(
    server: Server = None,
    *,
    callbacks: Callbacks | None = None,
    lazy: bool = False,
    threads: int = 4,
    **settings: object,
) -> "Client":
    """Connects to a cluster.

    `server` has addresses of nodes, or is a `TestCluster`. The other settings, such as `log`, `partitions`,
    `tls_ca` and `token_file`, are those of the variables `WALTZ_CLIENT_…`, and win over them. `config` names
    a file with settings, and `token` is the token itself. Times are seconds, or texts such as "2min".

    `callbacks` get every committed transaction, on so many `threads`. If they are `lazy`, data is loaded when
    they ask for it.
    """
    client = Client(server, callbacks, lazy, threads, settings, None)
    try:
        client._native.ask("connect")
    except BaseException:
        client.close()
        raise
    return client


class Feed(Reading):
    """Committed transactions, in the order of each partition. One thread reads it."""

    def __iter__(self) -> Iterator[Transaction]:
        ready = self._ready
        while ready or self._receive(None):
            while ready:
                yield ready.popleft()

    def next_batch(self, timeout: float | None = None) -> list[Transaction] | None:
        """Waits for transactions, and gives all that are ready. The list is empty after the timeout.

        `None` says that the feed has ended.
        """
        try:
            return self._take_ready() if self._ready or self._receive(timeout) else None
        except TimeoutError:
            return []

    def __enter__(self) -> "Feed":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Client(Connection):
    """A client, made by `connect`. Any number of threads may share it. Times are in seconds."""

    def submit(
        self,
        partition: int,
        decide: Callable[[Decision], T],
        *,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> Decided[T]:
        """Executes a function on this thread until its transaction is committed and applied, or it declines.

        It is executed again after each conflict, at most `retries` times, so it must do nothing but read and
        decide. Its exceptions are raised here.
        """
        submitted = self._native.ask("submit", partition, micros(timeout), retries)
        values: list[T] = []
        errors: list[Exception] = []
        try:
            while (step := submitted.ask("next"))[0] == "execute":
                decision = Decision(partition, step[2], step[1])
                try:
                    values[:] = [decide(decision)]
                    decision._finish()
                except Exception as error:
                    errors[:] = [error]
                    decision._fail(error)
            return Decided(values[0], step[1])
        except ApplicationFailed:
            pass
        finally:
            submitted.ask("cancel")
        raise errors.pop()

    def append(
        self,
        partition: int,
        data: Data,
        *,
        event: str | None = None,
        header: int = 0,
        labels: Mapping[str, str] | None = None,
        write_locks: Iterable[Lock] | None = None,
        read_locks: Iterable[Lock] | None = None,
        append_locks: Iterable[Lock] | None = None,
        unless: Query | None = None,
        at: int | None = None,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> int:
        """Appends one transaction, once, and returns its id.

        Readers see `event`, `header` and `labels` without loading the data. Write and append locks are
        changed. There is a `Conflict` if a write or read lock was changed after the mark `at`, or something
        came that matches `unless`. Without `at`, locks are checked against what the client has applied.

        A transaction that got lost with its server is sent again `retries` times; by default it is not.
        """
        id: int = self._native.ask(
            "append", partition, at, micros(timeout), retries,
            data, header, event, labels.items() if labels else None,
            write_locks, read_locks, append_locks, alternatives(unless),
        )  # fmt: skip
        return id

    def append_nowait(
        self,
        partition: int,
        data: Data,
        *,
        event: str | None = None,
        header: int = 0,
        labels: Mapping[str, str] | None = None,
        write_locks: Iterable[Lock] | None = None,
        read_locks: Iterable[Lock] | None = None,
        append_locks: Iterable[Lock] | None = None,
        at: int | None = None,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> Pending:
        """Begins an `append`. Those of a partition are sent in the order of the calls."""
        return self._native.append_nowait(
            partition, at, micros(timeout), retries,
            data, header, event, labels.items() if labels else None,
            write_locks, read_locks, append_locks,
        )  # fmt: skip

    def outcome_of(self, attempt: str) -> int | None:
        """What became of `InDoubt.attempt`, for certain: the id of its transaction, or `None`."""
        id: int | None = self._native.ask("outcome_of", attempt)
        return id

    def flush(self) -> None:
        """Waits until all earlier calls are decided, and all that is committed by then is applied."""
        self._native.ask("flush")

    def feed(
        self,
        partition: int | None = None,
        after: Start = NOTHING,
        *,
        query: Query | None = None,
        until_now: bool = False,
        lazy: bool = False,
    ) -> Feed:
        """Reads a partition, or all of them.

        It begins `after` a mark, a `Position`, a mapping from partitions to these, a time, or the `END`. It
        goes on for ever, unless it reads `until_now`. If it is `lazy`, data is loaded when it is asked for.
        """
        start = beginning(partition, after)
        return Feed(self._native.ask("feed", partition, start, until_now, lazy, alternatives(query)), self)

    def history(
        self,
        partition: int,
        query: Query,
        *,
        after: int = NOTHING,
        limit: int | None = None,
        newest_first: bool = False,
    ) -> History:
        """Looks up the transactions that match a query. `append(unless=query, at=history.mark)` goes on."""
        found = self._native.ask("history", partition, alternatives(query), after, limit, newest_first)
        return History(*found)

    def fetch(self, partition: int, id: int) -> Transaction:
        """Loads one committed transaction."""
        transaction: Transaction = self._native.ask("fetch", partition, id)[0]
        return transaction

    def end_of(self, partition: int) -> int:
        """The mark of a partition's last committed transaction."""
        mark: int = self._native.ask("end_of", partition)
        return mark

    def set_partitions(self, partitions: Iterable[int] | None) -> None:
        """Mounts these partitions from now on; `None`: all of them."""
        self._native.ask("set_partitions", partitions)

    def consumer_positions(self, consumer: str) -> dict[int, Position]:
        """How far the cluster remembers a consumer to be. A feed can begin `after` this."""
        return positions_of(self._native.ask("consumer_positions", consumer))

    def advance_consumer(self, consumer: str, positions: Mapping[int, int | Position]) -> None:
        """Registers a consumer, or notes how far it is: what follows is not trimmed. Do so now and then."""
        for partition, place in positions.items():
            self._native.ask("advance_consumer", consumer, partition, *position_of(place))

    def remove_consumer(self, consumer: str) -> None:
        """Keeps nothing for a consumer any more."""
        for partition in self.consumer_positions(consumer):
            self._native.ask("remove_consumer", consumer, partition)

    def close(self) -> None:
        """Ends the client with its feeds and threads. What was sent ends `InDoubt`: `flush` first."""
        self._native.ask("close")
        self._join()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
