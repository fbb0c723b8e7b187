"""Tools for testing applications: an in-process cluster, checks, a key store, and transactions, decisions and jobs."""

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, cast

from ._clients.entity import Entity
from ._clients.entity_type import EntityType
from ._clients.in_process import InProcessCluster
from ._clients.real_cluster import allow_real_cluster as allow_real_cluster
from ._errors import message_of
from ._execution.decision import Decision
from ._execution.draft import Draft
from ._execution.jobs import Job
from ._native import Object, Transaction, library
from ._sql.checks import Checks as Checks
from ._values import NOTHING, Data, Lock, micros, since_1970


def transaction(
    data: Data = b"",
    *,
    partition: int = 0,
    id: int = 0,
    event: str | None = None,
    header: int = 0,
    labels: Mapping[str, str] | None = None,
    write_locks: Iterable[Lock] | None = None,
    read_locks: Iterable[Lock] | None = None,
    append_locks: Iterable[Lock] | None = None,
    computed_at: int | None = None,
    time: datetime | None = None,
) -> Transaction:
    """Constructs a `Transaction`, to test `apply` without a cluster.

    By default it was computed at the mark `id - 1`, and committed now.
    """
    constructed: Transaction = library.ask(
        "transaction", partition, id, since_1970(time or datetime.now(UTC)), computed_at,
        data, header, event, labels.items() if labels else None, write_locks, read_locks, append_locks,
    )[0]  # fmt: skip
    return constructed


def decision(*, partition: int = 0, mark: int = NOTHING) -> Decision:
    """Constructs a `Decision`, to call a deciding function without a cluster. `appended` shows the result."""
    return Decision(partition, mark, cast(Object, _Recorder()))


def job(
    cause: Data | Transaction = b"",
    *,
    key: str | None = None,
    id: str = "test-job",
    attempt: int = 1,
    change: object = None,
) -> Job:
    """Constructs a `Job`, to call a handler without a cluster. `cause` is the job's transaction, or just its data.

    `change` is what `Job.change` returns.
    """
    cause = cause if isinstance(cause, Transaction) else transaction(cause)
    constructed = Job([[cause], cause.id, id, key, attempt, _Recorder(), None, False])
    constructed._changes = () if change is None else (change,)
    return constructed


def appended(decision: Decision) -> list[Draft]:
    """Returns what a constructed decision or job would append: nothing, one transaction or a group.

    Timers and messages are drafts too, so `Timer("expire", "a").after(60) in appended(job)` tests for one.
    """
    if not isinstance(recorder := cast(object, decision._asker), _Recorder):
        raise TypeError("`appended` takes the result of `waltz.testing.decision` or `waltz.testing.job`")
    if isinstance(decision, Job) and decision.final_decision is not None:
        raise TypeError(
            "this job has left its result to `finish_with`: call `job.final_decision` with a "
            "`waltz.testing.decision()`, and pass that decision to `appended`"
        )
    decision._finish({})
    return recorder.drafts


class _Recorder:
    """Receives a decision's answer in the form that the native library would get."""

    drafts: list[Draft]

    def ask(self, name: str, _mark: int | str = NOTHING, *fields: Any) -> None:
        # Without a log, every request is new.
        if name == "once":
            return
        first = fields[:9]
        following = fields[9] if len(fields) > 9 else []
        self.drafts = [] if name == "done" else [_draft_of(*one) for one in (first, *following)]


def _draft_of(data: Data, header: int, event: str | None, labels: Iterable[tuple[str, str]], *lists: Any) -> Draft:
    write, read, append, _condition, tags = (locks or () for locks in lists)
    locks = {"write_locks": write, "read_locks": read, "append_locks": append, "tags": tags}
    return Draft(data, event=event, header=header, labels=dict(labels) or None, **locks)


class MemoryKeyStore:
    """A `KeyStore` that lasts as long as a `TestCluster` does."""

    def __init__(self) -> None:
        self._entries: dict[str, str] = {}

    def get(self, name: str) -> str | None:
        return self._entries.get(name)

    def insert(self, name: str, value: str) -> None:
        self._entries.setdefault(name, value)

    def update(self, name: str, value: str) -> None:
        self._entries[name] = value


class TestCluster(InProcessCluster):
    """An in-process cluster without sockets or disks. Pass it instead of an address: `waltz.connect(cluster)`.

    Its clients ignore environment variables. When they close, they run the replay, lock and entity checks, unless
    `checks` is false. A mistake raises `AssertionError`, and a check that can't run logs a warning.
    """

    # pytest would take it for a class of tests.
    __test__ = False

    def __init__(self, partitions: int = 1, nodes: int = 1, *, checks: bool = True) -> None:
        if not isinstance(checks, bool):
            raise TypeError(f"`checks` has to be `True` or `False`, not {checks!r}; pass options to `waltz.connect`")
        super().__init__(library.ask("test_cluster", partitions, nodes), checks)

    def lose_appends(self, count: int) -> None:
        """Drops the next `count` appends. Decisions are executed again, and plain appends fail."""
        self._native.ask("lose_appends", count)

    def fail_locks(self, count: int) -> None:
        """Rejects the next `count` appends to non-empty partitions with a conflict."""
        self._native.ask("fail_locks", count)

    def suspend_feeds(self) -> None:
        """Pauses all feeds, so that clients do not learn the outcomes of their appends."""
        self._native.ask("suspend_feeds")

    def resume_feeds(self) -> None:
        """Resumes the feeds, starting with the transactions that were held back."""
        self._native.ask("resume_feeds")

    def drop_connections(self) -> None:
        """Breaks all client connections. The clients reconnect automatically."""
        self._native.ask("drop_connections")

    def restart(self) -> None:
        """Stops all nodes as a crash would, and starts them again."""
        self._native.ask("restart")

    def advance_clock(self, seconds: float | timedelta) -> None:
        """Moves the cluster's date forward, so that timers fire. The nodes restart, as for `restart`."""
        time = seconds.total_seconds() if isinstance(seconds, timedelta) else seconds
        self._native.ask("advance_clock", micros(time))

    def stop_nodes(self) -> None:
        """Stops all nodes as a crash would, until `start_nodes`."""
        self._native.ask("stop_nodes")

    def start_nodes(self) -> None:
        """Starts the stopped nodes with the data that they had."""
        self._native.ask("start_nodes")

    def close(self) -> None:
        """Stops the cluster and its thread. In a forked child this does nothing."""
        if not self._native.inherited:
            self._native.ask("close")

    def __enter__(self) -> TestCluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def replay_recorded[E: Entity](type: type[E], recording: str) -> dict[str, E]:
    """Decodes and applies recorded changes without a cluster, and returns the states by key.

    `recording` is the output of `waltz feed --all --data --json`. Raises `ValueError` if it has no change of the type,
    or one that the type doesn't understand completely or can't apply.
    """
    entity_type = EntityType(type)
    states: dict[str, Any] = {}
    for place, key, data in library.ask("recorded_changes", entity_type.kind, recording):
        if key not in states:
            states[key] = entity_type.new()
        try:
            entity_type.change_in_place(states[key], "apply", entity_type.codec.decode(data, True))
        except Exception as error:
            raise ValueError(f"{place}: {message_of(error)}") from error
    return states
