"""What a client needs of a `waltz.testing.TestCluster`. It is here so that the clients need not import `testing`."""

from .._native import Object
from .._sql.checks import Checks, Recording


class InProcessCluster:
    """A cluster that a client opens through its native object, and not by an address."""

    def __init__(self, native: Object) -> None:
        self._native = native
        self._recordings: dict[object, Recording] = {}

    def _recording_for(self, checks: Checks | bool, machine: Object | None = None) -> Recording:
        """Clients share a recording if they have the same options, or `checks=True` and the same database object."""
        if not isinstance(checks, Checks | bool):
            raise TypeError(f"`checks` has to be `True` or a `waltz.testing.Checks`, not {checks!r}")
        key, options = (checks, checks) if isinstance(checks, Checks) else (machine, Checks())
        return self._recordings.setdefault(key, Recording(options))
