"""The client for programs of threads."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import TypeVar

from ._callbacks import Callbacks
from ._connection import Connection, Reading, Server, positions_of
from ._decision import Decided, Decision, Submission, decided, is_lazy_value
from ._errors import ApplicationFailed
from ._functions import finished
from ._native import Pending, Transaction
from ._tracing import label_pairs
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
    checked_mark,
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
    close_timeout: float = 30,
    **settings: object,
) -> "Client":
    """Connects to a cluster.

    `server` has addresses of nodes, or is a `TestCluster`. The other settings, such as `log`, `partitions`,
    `tls_ca` and `token_file`, are those of the variables `WALTZ_CLIENT_…`, and win over them. `config` names
    a file with settings, and `token` is the token itself. Times are seconds, or texts such as "2min".

    `callbacks` get every committed transaction, on so many `threads`. If they are `lazy`, data is loaded when
    they ask for it. Closing waits at most `close_timeout` seconds for what `append_nowait` has begun.

    A client belongs to the process that connected it. In a forked child its calls raise `Closed`.
    """
    client = Client(server, callbacks, lazy, threads, close_timeout, settings, None)
    try:
        client._native.ask("connect")
    except BaseException:
        client.close()
        raise
    return client


class Feed(Reading):
    """Committed transactions, in the order of each partition. One thread reads it."""

    def __iter__(self) -> Iterator[Transaction]:
        self._native.check_process()
        ready = self._ready
        while ready or self._receive(None):
            while ready:
                yield ready.popleft()

    def next_batch(self, timeout: float | None = None) -> list[Transaction] | None:
        """Waits for transactions, and gives all that are ready. The list is empty after the timeout.

        `None` says that the feed has ended.
        """
        self._native.check_process()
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
        """Executes a function on this thread until its transaction is committed, or it declines.

        It is executed again after each conflict, at most `retries` times, so it must do nothing but read and
        decide. Its exceptions are raised here. It cannot be interrupted, but if it returns after the `timeout`,
        nothing is appended and `TimedOut` is raised.

        The call returns once the callbacks were given the transaction. `Decided.applied` says whether they succeeded.
        If they are still running at the `timeout`, it returns then, with `applied` false.
        """
        submission = Submission(self._native, self._deadlocks, partition, timeout, retries)
        try:
            while (step := submission.native.ask("next"))[0] == "execute":
                decision = submission.begin_execution(step)
                try:
                    value = decide(decision)
                    if not is_lazy_value(value, decision):
                        finished(value, "decide")
                except Exception as error:
                    submission.error = error
                submission.finish(decision)
            return decided(value, step)
        except ApplicationFailed:
            pass
        finally:
            submission.close()
        raise submission.take_error()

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
        `timeout` bounds the time until the commit. The call then waits until `apply` has returned or failed.
        """
        self._deadlocks.before_applied(partition)
        id: int = self._native.ask(
            "append", partition, checked_mark(at), micros(timeout), retries,
            data, header, event, label_pairs(labels),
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
        """Begins an `append`. The appends to a partition are sent in the order of the calls.

        Closing the client waits for it. If it fails and nobody calls `result`, that is logged; and if its `Pending`
        was dropped, the end of the `with` block raises `AppendsFailed`.
        """
        # This is the hot path, so absent arguments skip their function calls.
        return self._closer.appends.begin(
            partition, None if at is None else checked_mark(at), None if timeout is None else micros(timeout), retries,
            data, header, event, label_pairs(labels),
            write_locks, read_locks, append_locks,
        )  # fmt: skip

    def outcome_of(self, attempt: str) -> int | None:
        """What became of `InDoubt.attempt`, for certain: the id of its transaction, or `None`."""
        id: int | None = self._native.ask("outcome_of", attempt)
        return id

    def flush(self) -> None:
        """Waits until all earlier calls are decided, and all that is committed by then is applied."""
        self._deadlocks.before_flush()
        self._native.ask("flush")
        self._closer.log_failures()

    def wait_applied(self, partition: int, id: int | None, *, timeout: float | None = None) -> None:
        """Waits until this client has applied a transaction, whoever appended it: for reading one's own writes.

        After `timeout`, by default the setting `request_timeout`, it raises `TimedOut`. The id `None`, of a decision
        that declined, is not waited for.
        """
        self._native.ask("wait_until_applied", *self._wait_applied_arguments(partition, id, timeout))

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
        return Feed(self._native.ask("feed", partition, start, bool(until_now), bool(lazy), alternatives(query)), self)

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
        found = self._native.ask(
            "history", partition, alternatives(query), checked_mark(after), limit, bool(newest_first)
        )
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

    def close(self, timeout: float | None = None) -> None:
        """Waits for what `append_nowait` has begun, then ends the client with its feeds and threads.

        It waits at most `timeout`, by default the `close_timeout` of `connect`, and not at all within a callback.
        Calls that are unfinished then end with `InDoubt` if they were sent, and with `Closed` otherwise. Failed
        appends that nobody has looked at are logged. In a forked child this does nothing.
        """
        if self._native.inherited:
            return
        if self._deadlocks.is_in_callback():
            timeout = 0
        self._closer.close(self._closer.timeout if timeout is None else timeout)
        self._join()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, kind: object = None, error: BaseException | None = None, traceback: object = None) -> None:
        """Closes the client. Unless another exception is on its way, it raises `AppendsFailed` for lost appends."""
        self.close(0 if isinstance(error, KeyboardInterrupt) else None)
        is_normal = error is None or (isinstance(error, SystemExit) and not error.code)
        if is_normal and not self._native.inherited and (failed := self._closer.failures.take_error()):
            raise failed from failed.errors[0]
