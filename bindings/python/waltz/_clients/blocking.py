"""The blocking, thread-safe client."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Unpack

from .._errors import ApplicationFailed
from .._execution.callbacks import Callbacks
from .._execution.caller import before_append
from .._execution.closing import Deadline
from .._execution.decision import Decided, Decision, Submission, decided, is_lazy_value
from .._execution.draft import AppendedOnce, Draft, alone, group_arguments
from .._execution.jobs import FailedJob, JobFailures, failed_jobs
from .._native import Object, Pending, Transaction
from .._sql.checks import Checks
from .._support.ctrl_c import is_main_thread
from .._support.functions import finished
from .._support.tracing import current_labels, deciding, label_pairs
from .._values import (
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
from .connection import Reading, Server, positions_of
from .entities import Entities
from .entity import Entity
from .entity_decisions import EntityDecisions
from .imports import ImportProgress, OnProgress, Row, import_options, run_import
from .recurring import Every, Schedule, ScheduleWorker, Zone
from .workers import Handler, Worker, WorkerOptions


def connect(
    server: Server = None,
    *,
    callbacks: Callbacks | None = None,
    lazy: bool = False,
    threads: int = 4,
    close_timeout: float = 30,
    checks: Checks | bool | None = None,
    **settings: object,
) -> Client:
    """Connects to a cluster.

    `server` is one or more node addresses, or a `TestCluster`. Other settings, such as `log`, `partitions`, `tls_ca`
    and `token_file`, correspond to the environment variables `WALTZ_CLIENT_…` and override them. `config` is the path
    of a settings file, and `token` is the access token itself. Durations are seconds, or strings such as "2min".
    `service` is the name under which operators see this client while it is stalled.

    `callbacks` receive every committed transaction, on a pool of `threads` threads. With `lazy`, a transaction's data
    is fetched only when a callback accesses it. Closing waits at most `close_timeout` seconds for running jobs and for
    appends started by `append_nowait`.

    Closing a client of a `TestCluster` checks its entities, and runs the replay and lock checks on its database. They
    raise `AssertionError`, and are skipped if an exception ends the client's `with` block. `checks` takes their
    options, as a `waltz.testing.Checks`.

    A client belongs to the process that connected it. In a forked child its calls raise `Closed`.
    """
    client = Client(server, callbacks, lazy, threads, close_timeout, settings, None, checks)
    try:
        client._native.ask("connect", client._marks)
    except BaseException:
        client._recording = None
        client.close()
        raise
    return client


class Feed(Reading):
    """A subscription to committed transactions, ordered within each partition. Only one thread may read it."""

    def __iter__(self) -> Iterator[Transaction]:
        self._native.check_process()
        ready = self._ready
        while ready or self._receive(None):
            while ready:
                yield ready.popleft()

    def next_batch(self, timeout: float | None = None) -> list[Transaction] | None:
        """Waits for transactions and returns all that are ready.

        Returns an empty list on timeout, and `None` once the feed has ended.
        """
        self._native.check_process()
        try:
            return self._take_ready() if self._ready or self._receive(timeout) else None
        except TimeoutError:
            return []

    def __enter__(self) -> Feed:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Client(EntityDecisions):
    """A blocking client, created by `connect`. Any number of threads may share it. Timeouts are in seconds."""

    def submit[T](
        self,
        partition: int,
        decide: Callable[[Decision], T],
        *,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> Decided[T]:
        """Executes `decide` on this thread until its transaction is committed or it declines.

        `decide` runs again after each conflict, at most `retries` times, so it must have no side effects. Its
        exceptions propagate to the caller. The `timeout` interrupts only its waits for a snapshot's database. If it
        ends after the `timeout`, nothing is appended and `TimedOut` is raised.

        If the callbacks are a database with `trials`, the transaction is applied before it is appended. If that fails,
        nothing is appended, and this call raises the exception of `apply`. Other decisions of the partition wait for
        `decide`, so it fails with `TimedOut` after at most 4 seconds.

        The call returns once the callbacks have tried to apply the transaction, and `Decided.applied` reports whether
        they succeeded. If they are still running at the `timeout`, the call returns with `applied` false.
        """
        return self._submit(self._native, partition, decide, timeout, retries)

    def _submit[T](
        self,
        target: Object,
        partition: int,
        decide: Callable[[Decision], T],
        timeout: float | None,
        retries: int | None,
    ) -> Decided[T]:
        """`target` is the native client, or the native job whose final decision this is."""
        is_final = target is not self._native
        submission = Submission(target, self._deadlocks, self._closer, partition, timeout, retries, is_final)
        try:
            if self._recording is not None and target is self._native:
                self._recording.record(submission.native, decide, None)
            # Only the main thread handles signals. In an overload, hundreds of callers that woke up to check for them
            # would keep the interpreter lock from the few that can work.
            ask = submission.native.ask if is_main_thread() else submission.native.ask_in_background
            while (step := ask("next"))[0] == "execute":
                decision = submission.begin_execution(step)
                try:
                    with deciding(), decision._caller:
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
        raise submission.take_error(self._native)

    def append(
        self,
        partition: int,
        data: Data | Draft,
        *,
        event: str | None = None,
        header: int = 0,
        labels: Mapping[str, str] | None = None,
        write_locks: Iterable[Lock] | None = None,
        read_locks: Iterable[Lock] | None = None,
        append_locks: Iterable[Lock] | None = None,
        tags: Iterable[Lock] | None = None,
        unless: Query | None = None,
        at: int | None = None,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> int:
        """Appends one transaction and returns its id. Pass either its data and fields, or a `Draft`.

        Readers see `event`, `header` and `labels` without loading the data. The transaction changes its write locks and
        append locks. The call raises `Conflict` if a transaction after the mark `at` changed one of the write or read
        locks, or matches `unless`. Those three require `at`.

        The log stores the text of each lock in `tags`, for readers to see. A tag that is in none of the other lists
        is an append lock. Tags can never be erased, so keep personal data out of them.

        An append that is lost in a failover is resent up to `retries` times, by default never. `timeout` limits the
        time until the commit. The call then waits until `apply` has returned or failed.
        """
        if isinstance(data, Draft):
            group = alone(data, header, event, labels, write_locks, read_locks, append_locks, tags)
            return self.append_group(partition, group, unless=unless, at=at, timeout=timeout, retries=retries)
        self._deadlocks.before_applied(partition)
        before_append()
        id: int = self._native.ask(
            "append", partition, checked_mark(at), micros(timeout), retries,
            data, header, event, label_pairs(labels),
            write_locks, read_locks, append_locks, alternatives(unless), tags,
        )  # fmt: skip
        return id

    def append_nowait(
        self,
        partition: int,
        data: Data | Draft,
        *,
        event: str | None = None,
        header: int = 0,
        labels: Mapping[str, str] | None = None,
        write_locks: Iterable[Lock] | None = None,
        read_locks: Iterable[Lock] | None = None,
        append_locks: Iterable[Lock] | None = None,
        tags: Iterable[Lock] | None = None,
        at: int | None = None,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> Pending:
        """Starts an `append` without waiting for it. Appends to the same partition commit in call order.

        Closing the client waits for the append. A failure is logged if nobody calls `result`. If the `Pending` of a
        failed append was dropped, leaving the client's `with` block also raises `AppendsFailed`.
        """
        before_append()
        if isinstance(data, Draft):
            group = alone(data, header, event, labels, write_locks, read_locks, append_locks, tags)
            fields = group_arguments(group, None, current_labels())
            return self._closer.appends.begin((partition, checked_mark(at), micros(timeout), retries, *fields))
        # This is the hot path, so absent arguments skip their function calls.
        return self._closer.appends.begin((
            partition, None if at is None else checked_mark(at), None if timeout is None else micros(timeout), retries,
            data, header, event, label_pairs(labels),
            write_locks, read_locks, append_locks, None, tags,
        ))  # fmt: skip

    def append_group(
        self,
        partition: int,
        drafts: Iterable[Draft],
        *,
        unless: Query | None = None,
        at: int | None = None,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> int:
        """Appends all `drafts` with consecutive ids, or none of them. Returns the id of the last one.

        Together they have to fit the limit of one record. `append` describes the other arguments.
        """
        before_append()
        id: int = self._native.ask("append", *self._group_arguments(partition, drafts, unless, at, timeout, retries))
        return id

    def append_once(
        self,
        partition: int,
        request: str,
        drafts: Draft | Iterable[Draft],
        *,
        unless: Query | None = None,
        at: int | None = None,
        timeout: float | None = None,
        retries: int | None = None,
    ) -> AppendedOnce:
        """Appends a transaction or group at most once per `request` name. After any error it is safe to call again.

        The whole log is searched for earlier attempts. A log with retention needs an archive or a window for names
        (`waltz admin log names`), or else the call raises `Refused`. After the window, a name may be forgotten.
        """
        arguments = self._group_arguments(partition, drafts, unless, at, timeout, retries)
        id, repeated = self._native.ask("append_once", request, *arguments)
        return AppendedOnce(id, bool(repeated))

    def find_request(self, partition: int, request: str) -> int | None:
        """Returns the id of a named request, or `None` if it is not committed. It searches like `append_once`.

        A service can so answer a retry before it decides. An attempt that is still in flight may commit afterwards, so
        the append or decision needs the name too.
        """
        id: int | None = self._native.ask("find_request", request, partition)
        return id

    def import_rows(
        self,
        id: str,
        rows: Iterable[Row],
        *,
        jobs: bool = False,
        since: Mapping[int, int] | None = None,
        strict: bool = True,
        progress: OnProgress = None,
    ) -> ImportProgress:
        """Imports existing data in bulk: appends the rows whose keys the log lacks, and waits until all are committed.

        Runs with the same `id` are one import. Each row is appended exactly once, however often the import is killed,
        run again or run twice at the same time. Of rows with the same key, the first is taken. Only a few thousand
        rows are in memory at a time, and `progress` is called for each such batch. A bad row raises `ValueError`.

        The events are jobs for workers only with `jobs`. Without it, `Refused` is raised if a worker for them still has
        the format that 0.1.2 wrote. If the log is trimmed and not archived, `Trimmed` is raised unless `since` covers
        that part: it maps partitions to marks that were read before the first run.

        `strict` refuses a key that is repeated with other data, an entity's event that the entity would never read,
        and an id that seems to be a misspelling of an import that this client's database skips. A client with callbacks
        imports only as fast as it applies or skips.
        """
        self._before_import()
        return run_import(self._native, import_options(id, jobs, since, strict), rows, progress)

    def outcome_of(self, attempt: str) -> int | None:
        """Resolves an `InDoubt.attempt`: returns the transaction id, or `None` if it definitely did not commit."""
        id: int | None = self._native.ask("outcome_of", attempt)
        return id

    def flush(self) -> None:
        """Waits until all earlier calls have an outcome, and every transaction committed by then is applied."""
        self._deadlocks.before_flush()
        self._native.ask("flush")
        self._closer.log_failures()

    def wait_applied(self, partition: int, id: int | None, *, timeout: float | None = None) -> None:
        """Waits until this client has applied a transaction that any client appended (read-your-writes).

        Raises `TimedOut` after `timeout`, which defaults to the setting `request_timeout`. Returns at once if `id` is
        `None`, as it is for a decision that declined.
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
        """Opens a feed of one partition, or of all partitions if `partition` is `None`.

        `after` is a mark, a `Position`, a mapping from partitions to either, a `datetime`, or `END`. `query` filters
        the transactions. With `until_now`, the feed stops at the current end of the log instead of waiting for new
        transactions. With `lazy`, a transaction's data is fetched only when it is accessed.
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
        """Returns the transactions that match a query.

        To append only if nothing else has matched since, use `append(unless=query, at=history.mark)`.
        """
        found = self._native.ask(
            "history", partition, alternatives(query), checked_mark(after), limit, bool(newest_first)
        )
        return History(*found)

    def fetch(self, partition: int, id: int) -> Transaction:
        """Loads one committed transaction."""
        transaction: Transaction = self._native.ask("fetch", partition, id)[0]
        return transaction

    def end_of(self, partition: int) -> int:
        """Returns the id of a partition's last committed transaction, or -1 if there is none."""
        mark: int = self._native.ask("end_of", partition)
        return mark

    def entities[E: Entity](
        self, type: type[E], partitions: int, *, capacity: int | None = None, snapshots: bool | int | None = None
    ) -> Entities[E]:
        """Returns a handle to the entities of one type. Keep it, because it has their cache.

        They are spread over the log's first `partitions` partitions. The log records that number, and calls with
        another one raise `Refused`. `capacity` entities are cached, 100,000 by default.

        `snapshots=True` enables snapshots that serve only the code that wrote them. A number instead is a version, and
        your promise that all code with that version computes the same states. A dataclass or a pydantic model needs no
        code for snapshots, and any other class implements `snapshot` and `restore`.
        """
        return Entities(self, type, partitions, capacity, snapshots)

    def worker(self, name: str, **options: Unpack[WorkerOptions]) -> Callable[[Handler], Worker]:
        """Returns a decorator that starts a worker with the decorated function as its handler.

        All processes that use the same name share the jobs. The handler gets a `Job`, and runs at least once for each,
        on the worker's own threads. `WorkerOptions` describes the options.
        """
        return partial(Worker, self, name, options)

    def recur(self, name: str, every: Every, *, partition: int = 0, zone: Zone = None, make_up: bool = True) -> Worker:
        """Appends the event `name` at each deadline, once for all processes that call this. Returns the timers' worker.

        `every` is a `timedelta`, counted from 1970 in UTC, a cron expression in the time zone `zone`, or a function
        that returns the first deadline after a time. A changed definition holds from this call on.

        The event's data is its deadline in ISO format. Without `make_up`, only the first of the deadlines that an
        outage has missed gets an event. Give a worker of the event `start="end"`, or it also handles all past ones.
        """
        return ScheduleWorker(self, Schedule(name, every, partition, zone, make_up))

    def wait_for_jobs(self, *, timeout: float | None = None, failures: JobFailures = "raise") -> list[FailedJob]:
        """Waits until the workers have finished all jobs that are due, and their results are applied. For tests.

        Raises `Refused` if a job has failed, or is still due after `timeout`, which defaults to `request_timeout`.
        With `failures="return"`, it returns the failed jobs instead. With "retry", it also waits for their retries, and
        returns the jobs that get parked. Advancing the clock does not shorten backoffs.
        """
        self._deadlocks.before_flush()
        return failed_jobs(self._native.ask("wait_for_jobs", micros(timeout), failures))

    def set_partitions(self, partitions: Iterable[int] | None) -> None:
        """Mounts these partitions and unmounts all others. `None` mounts all partitions."""
        self._native.ask("set_partitions", partitions)

    def consumer_positions(self, consumer: str) -> dict[int, Position]:
        """Returns the positions that the cluster stores for a consumer. Pass them to `feed` as `after` to resume."""
        return positions_of(self._native.ask("consumer_positions", consumer))

    def advance_consumer(self, consumer: str, positions: Mapping[int, int | Position]) -> None:
        """Stores a consumer's positions in the cluster, and registers the consumer if it is new.

        Retention does not trim transactions after these positions. Call this periodically.
        """
        for partition, place in positions.items():
            self._native.ask("advance_consumer", consumer, partition, *position_of(place))

    def remove_consumer(self, consumer: str) -> None:
        """Unregisters a consumer, so that it no longer holds back retention."""
        for partition in self.consumer_positions(consumer):
            self._native.ask("remove_consumer", consumer, partition)

    def close(self, timeout: float | None = None) -> None:
        """Stops all workers, waits for their jobs and for `append_nowait`, then stops the client and its feeds.

        The whole wait is limited by `timeout`, which defaults to the `close_timeout` of `connect`, and is skipped
        inside a callback. Unfinished calls then fail with `InDoubt` if they were sent, and with `Closed` otherwise.
        Failed appends whose result was never read are logged. In a forked child this method does nothing.
        """
        if self._native.inherited:
            return
        if self._deadlocks.is_in_callback():
            timeout = 0
            self._recording = None
        timeout = self._closer.timeout if timeout is None else timeout
        try:
            if recording := self._take_checks():
                self._closer.close_workers(Deadline(timeout))
                self._check_entities(recording)
                self._check_database(recording)
        finally:
            self._closer.close(timeout)
            self._threads.join()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, kind: object = None, error: BaseException | None = None, traceback: object = None) -> None:
        """Closes the client. Raises `AppendsFailed` for unnoticed failures, unless an exception is propagating."""
        if error is not None:
            self._recording = None
        self.close(0 if isinstance(error, KeyboardInterrupt) else None)
        is_normal = error is None or (isinstance(error, SystemExit) and not error.code)
        if is_normal and not self._native.inherited and (failed := self._closer.failures.take_error()):
            raise failed from failed.errors[0]
