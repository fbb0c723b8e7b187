"""Callbacks for Django's ORM."""

import contextlib
import copy
import dataclasses
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from django.db import DEFAULT_DB_ALIAS, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from .._errors import DatabaseError
from .._execution.decision import Decision
from .._native import Transaction
from .._sql.marks import Marks, MarksCallbacks, SkipRecords, dispatching
from .._sql.pool import Limits, Pool
from .._sql.read_model import batch_handler, read_model_kinds
from .._support.functions import require_synchronous
from .._support.process import PerProcess
from ._lease import OrmLease, open_connection
from ._old_hooks import OldHooks
from ._write_guard import VENDORS, is_in_ordinary_admin, owned_tables

DEFAULT_MARKS = "waltz_marks"


class Database(MarksCallbacks[OrmLease]):
    """Applies each transaction once, however many instances of any language share the database.

    `apply` uses the ORM as usual, inside the serializable database transaction of the alias `using` that moves the
    mark. It may be called again, so any other effect belongs in `transaction.on_commit`. `marks` names the marks
    table, which has to exist.

    `apply_together` gets a list of two or more consecutive transactions in place of `apply`, for bulk statements. It
    must have the same effect as `apply` for each. If it raises, they are applied one by one.

    `trials` is the name of the service, which all its instances share. With it, each decision is executed and applied
    in one database transaction before its append, so a value that the database refuses fails only its own call.
    On PostgreSQL, the trials of all partitions take turns. `independent_partitions` lets them run in parallel: it is
    your promise that no partition reads or writes a row that another one writes.

    `skip` names the records of Waltz that `apply` does not get: the "bookkeeping" of workers, all records of "workers"
    including timers and messages, or "nothing". Erasures and repairs are always applied. `skip_imports` has the ids of
    the imports whose rows this database has already.

    `skip_transactions` names transactions that `apply` does not get, with the values that the reports of stalls show.
    The values in the environment variable `WALTZ_SKIP_TRANSACTIONS` count too. Every rebuild needs the same ones.

    The tables that belong to the log always come from the setting `WALTZ["OWNED_MODELS"]`.

    Deadlocks and lost connections are retried for `patience` seconds before they are reported. The constructor does
    no I/O. Each process opens at most `pool_size` connections of its own.
    """

    def __init__(
        self,
        apply: Callable[[Transaction], object],
        *,
        apply_together: Callable[[list[Transaction]], object] | None = None,
        trials: str | None = None,
        independent_partitions: bool = False,
        using: str = DEFAULT_DB_ALIAS,
        marks: str = DEFAULT_MARKS,
        patience: float = 10,
        skip: SkipRecords = "bookkeeping",
        skip_imports: Iterable[str] = (),
        skip_transactions: Iterable[str] = (),
        pool_size: int = 10,
    ) -> None:
        self._read_model_kinds = read_model_kinds(apply)
        apply_together = batch_handler(apply, apply_together)
        require_synchronous(apply, "apply")
        require_synchronous(apply_together or apply, "apply_together")
        if (vendor := connections[using].vendor) not in VENDORS:
            raise DatabaseError(f"Waltz does not support {vendor}, only {', '.join(VENDORS)}")
        self._using, self._limits = using, Limits(pool_size, patience)
        self._apply = dispatching(apply, apply_together)
        self._old_hooks = OldHooks()
        self._pools = PerProcess(self._new_pool)
        self._marks = Marks(
            self._new_lease,
            applies_together=apply_together is not None,
            trials=trials,
            independent_partitions=independent_partitions,
            joins_statements=True,
            dialect=vendor,
            table=marks,
            explicit_begin=False,
            create_table=False,
            patience=patience,
            skip=skip,
            skip_imports=skip_imports,
            skip_transactions=skip_transactions,
            owned_tables=owned_tables(),
        )

    @contextlib.contextmanager
    def snapshot(self, decision: Decision | None = None) -> Iterator[None]:
        """Runs ORM queries in a read-only snapshot, and reports its mark to `decision` for the conflict check."""
        refuse_atomic(self._using)
        with self._marks.snapshot(decision) as lease, lease.lend():
            yield

    def close(self) -> None:
        """Closes the connections that Waltz has opened in this process. Close the client first."""
        self._marks.close()
        self._pools.get().clear()

    def _with_pool_for_handlers(self) -> "Database":
        """A copy for snapshots. Its pool needs no limit, because each thread of a worker takes one connection."""
        other = copy.copy(self)
        other._limits = dataclasses.replace(self._limits, size=sys.maxsize)
        other._pools = PerProcess(other._new_pool)
        other._marks = self._marks.with_leases(other._new_lease)
        return other

    def _new_pool(self) -> Pool[BaseDatabaseWrapper]:
        return Pool(partial(open_connection, self._using), self._limits, has_one_writer=self._marks.has_one_writer)

    def _new_lease(self) -> OrmLease:
        return OrmLease(self._using, self._pools.get(), self._apply, self._old_hooks)


def refuse_atomic(alias: str) -> None:
    """An outer transaction could hold locks that `apply` needs, and its rollback would not undo the append."""
    if not connections[alias].in_atomic_block:
        return
    if is_in_ordinary_admin():
        raise DatabaseError(
            "a Waltz snapshot or decision can't run inside the database transaction in which Django's admin calls "
            "methods such as `save_model` and `delete_model`: subclass `waltz.django.admin.ModelAdmin`, and move the "
            "decision into its `decide_save`, its `decide_delete` or an `action`"
        )
    raise DatabaseError(
        "a Waltz snapshot or decision can't run inside `atomic()`, `apply` or another snapshot: with "
        "ATOMIC_REQUESTS, mark the view with `non_atomic_requests`; a declared worker's handler has a snapshot "
        "unless you pass `snapshot=False`; in tests, use `waltz.django.testing.WaltzTestCase`"
    )
