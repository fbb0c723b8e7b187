"""Tools for testing applications: an in-process cluster, and a factory for transactions."""

from collections.abc import Iterable, Mapping
from datetime import datetime, timezone

from ._native import Object, Transaction, library
from ._values import Data, Lock, micros, since_1970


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
        "transaction", partition, id, since_1970(time or datetime.now(timezone.utc)), computed_at,
        data, header, event, labels.items() if labels else None, write_locks, read_locks, append_locks,
    )[0]  # fmt: skip
    return constructed


class TestCluster:
    """An in-process cluster without sockets or disks. Pass it instead of an address: `waltz.connect(cluster)`.

    Its clients ignore environment variables.
    """

    # pytest would take it for a class of tests.
    __test__ = False

    def __init__(self, partitions: int = 4, nodes: int = 1) -> None:
        self._native: Object = library.ask("test_cluster", partitions, nodes)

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

    def advance_clock(self, seconds: float) -> None:
        """Moves the cluster's date forward, so that timers fire. The nodes restart, as for `restart`."""
        self._native.ask("advance_clock", micros(seconds))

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

    def __enter__(self) -> "TestCluster":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
