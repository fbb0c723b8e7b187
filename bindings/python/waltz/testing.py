"""A cluster within a test: the machines that run in production, without sockets and disks."""

from ._native import Object, library


class TestCluster:
    """Stands in the place of an address: `waltz.connect(cluster)`. Its clients heed no variables."""

    # pytest would take it for a class of tests.
    __test__ = False

    def __init__(self, partitions: int = 4, nodes: int = 1) -> None:
        self._native: Object = library.ask("test_cluster", partitions, nodes)

    def lose_appends(self, count: int) -> None:
        """Loses so many of the next appends: decisions are executed again, single appends fail."""
        self._native.ask("lose_appends", count)

    def fail_locks(self, count: int) -> None:
        """Has so many of the next appends meet a conflict, once their partition has a transaction."""
        self._native.ask("fail_locks", count)

    def suspend_feeds(self) -> None:
        """Feeds clients nothing, so that they don't learn what becomes of their appends."""
        self._native.ask("suspend_feeds")

    def resume_feeds(self) -> None:
        """Gives clients what was held back, and all that follows."""
        self._native.ask("resume_feeds")

    def drop_connections(self) -> None:
        """Breaks the connections of all clients, which connect again by themselves."""
        self._native.ask("drop_connections")

    def restart(self) -> None:
        """Stops all nodes as a crash would, and starts them again."""
        self._native.ask("restart")

    def close(self) -> None:
        """Ends the cluster and its thread."""
        self._native.ask("close")

    def __enter__(self) -> "TestCluster":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
