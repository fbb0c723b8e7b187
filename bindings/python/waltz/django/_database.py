"""Callbacks for Django's ORM."""

import contextlib
import copy
import dataclasses
import sys
from collections.abc import Callable, Iterator
from functools import partial
from typing import Unpack

from django.db import DEFAULT_DB_ALIAS, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from .._errors import DatabaseError
from .._execution.decision import Decision
from .._native import Transaction
from .._sql.application import Application, ByEvent, DatabaseOptions
from .._sql.marks import Marks, MarksCallbacks
from .._sql.pool import Limits, Pool
from .._support.process import PerProcess
from ._lease import OrmLease, open_connection
from ._write_guard import VENDORS, is_in_ordinary_admin, required_owned_tables

type Apply = Callable[[Transaction], object]

DEFAULT_MARKS = "waltz_marks"


class Database(MarksCallbacks[OrmLease]):
    """Applies each transaction once, however many instances of any language share the database.

    `apply` uses the ORM as usual, inside the serializable database transaction of the alias `using` that moves the
    mark. It may be called again, so it must have no other effects. A hook of `transaction.on_commit` runs at most once,
    and is skipped in doubt. `marks` names the marks table, which has to exist.

    `apply_together` gets a list of two or more consecutive transactions in place of `apply`, for bulk statements. It
    must have the same effect as `apply` for each. If it raises, they are applied one by one.

    `apply` is a mapping from event to function, or one function for all `events`. `waltz.DatabaseOptions` describes
    `events`, `trials` and the other `options`.

    The tables that belong to the log always come from the required setting `WALTZ["OWNED_MODELS"]`.

    Deadlocks and lost connections are retried for `patience` seconds before they are reported. The constructor does
    no I/O. Each process opens at most `pool_size` connections of its own.
    """

    def __init__(
        self,
        apply: Apply | ByEvent[Apply],
        *,
        apply_together: Callable[[list[Transaction]], object] | None = None,
        using: str = DEFAULT_DB_ALIAS,
        marks: str = DEFAULT_MARKS,
        patience: float = 10,
        pool_size: int = 10,
        **options: Unpack[DatabaseOptions],
    ) -> None:
        application = Application(apply, apply_together, options)
        if (vendor := connections[using].vendor) not in VENDORS:
            raise DatabaseError(f"Waltz does not support {vendor}, only {', '.join(VENDORS)}")
        self._using, self._limits = using, Limits(pool_size, patience)
        self._apply = application.apply
        self._pools = PerProcess(self._new_pool)
        self._marks = Marks(
            self._new_lease,
            application,
            joins_statements=True,
            dialect=vendor,
            table=marks,
            explicit_begin=False,
            create_table=False,
            patience=patience,
            owned_tables=self._owned_tables(),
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

    def _owned_tables(self) -> tuple[str, ...]:
        return required_owned_tables()

    def _with_pool_for_handlers(self) -> Database:
        """A copy for snapshots. Its pool needs no limit, because each thread of a worker takes one connection."""
        other = copy.copy(self)
        other._limits = dataclasses.replace(self._limits, size=sys.maxsize)
        other._pools = PerProcess(other._new_pool)
        other._marks = self._marks.with_leases(other._new_lease)
        return other

    def _new_pool(self) -> Pool[BaseDatabaseWrapper]:
        return Pool(partial(open_connection, self._using), self._limits, has_one_writer=self._marks.has_one_writer)

    def _new_lease(self) -> OrmLease:
        return OrmLease(self._using, self._pools.get(), self._apply)


class _WithoutTables(Database):
    def _owned_tables(self) -> tuple[str, ...]:
        return ()


def migrate_marks(alias: str, table: str) -> None:
    """Creates or upgrades a marks table, whatever else the setting `WALTZ` says."""
    with contextlib.closing(_WithoutTables({"*": lambda _: None}, trials=False, using=alias, marks=table)) as database:
        database._marks.migrate([])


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
