"""Callbacks for Django's ORM."""

import contextlib
from collections.abc import Callable, Iterator

from django.db import DEFAULT_DB_ALIAS, connections

from .._decision import Decision
from .._errors import DatabaseError
from .._functions import require_synchronous
from .._marks import Marks, MarksCallbacks, SkipRecords
from .._native import Transaction
from .._pool import Limits, Pool
from .._process import PerProcess
from ._lease import OrmLease, open_connection

_VENDORS = ("postgresql", "mysql", "sqlite")


class Database(MarksCallbacks[OrmLease]):
    """Applies each transaction once, however many instances of any language share the database.

    `apply` uses the ORM as usual, inside the serializable database transaction of the alias `using` that moves the
    mark. It may be called again, so any other effect belongs in `transaction.on_commit`.

    `skip` names the records of Waltz that `apply` does not get: the "bookkeeping" of workers, all records of "workers"
    including timers and messages, or "nothing". Erasures and repairs are always applied.

    Deadlocks and lost connections are retried for `patience` seconds before they are reported. The constructor does
    no I/O. Each process opens at most `pool_size` connections of its own.
    """

    def __init__(
        self,
        apply: Callable[[Transaction], object],
        *,
        using: str = DEFAULT_DB_ALIAS,
        patience: float = 10,
        skip: SkipRecords = "bookkeeping",
        pool_size: int = 10,
    ) -> None:
        require_synchronous(apply, "apply")
        if (vendor := connections[using].vendor) not in _VENDORS:
            raise DatabaseError(f"Waltz does not support {vendor}, only {', '.join(_VENDORS)}")
        limits = Limits(pool_size, patience)
        self._using = using
        pools = self._pools = PerProcess(
            lambda: Pool(lambda: open_connection(using), limits, has_one_writer=has_one_writer)
        )
        self._marks = Marks(
            lambda: OrmLease(using, pools.get(), apply),
            dialect=vendor,
            table="waltz_marks",
            explicit_begin=False,
            create_table=False,
            patience=patience,
            skip=skip,
        )
        has_one_writer: bool = self._marks.has_one_writer

    @contextlib.contextmanager
    def snapshot(self, decision: Decision | None = None) -> Iterator[None]:
        """Runs ORM queries in a read-only snapshot, and reports its mark to `decision` for the conflict check."""
        # The outer transaction could hold locks that `apply` needs, and its rollback would not undo the append.
        if connections[self._using].in_atomic_block:
            raise DatabaseError(
                "a Waltz snapshot or decision can't run inside `atomic()`, `apply` or another snapshot: with "
                "ATOMIC_REQUESTS, mark the view with `non_atomic_requests`; in tests, use `TransactionTestCase`"
            )
        with self._marks.snapshot(decision) as lease, lease.lend():
            yield

    def close(self) -> None:
        """Closes the connections that Waltz has opened in this process. Close the client first."""
        self._pools.get().clear()
