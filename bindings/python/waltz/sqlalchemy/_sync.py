"""Callbacks for synchronous SQLAlchemy sessions."""

import contextlib
import copy
from collections.abc import Callable, Iterable, Iterator

from sqlalchemy import Engine, Table
from sqlalchemy.orm import Session

from .._execution.decision import Decision
from .._native import Transaction
from .._sql.lease import Applied
from .._sql.marks import MarksCallbacks, SkipRecords, dispatching
from .._sql.read_model import batch_handler, read_model_kinds
from .._sql.runtime import Runtime
from .._support.functions import finished, require_synchronous
from ._lease import SESSION_OPTIONS, SessionLease, new_marks
from ._pools import pools_for
from ._write_guard import OwnedTable


class Database(MarksCallbacks[SessionLease]):
    """Applies each transaction once, however many instances of any language share the database.

    `apply` gets a new session for each transaction, inside the serializable database transaction that moves the mark.
    It may be called again, so it must do nothing but use that session. Waltz flushes and commits.

    `apply_together` gets a list of two or more consecutive transactions in place of `apply`, for bulk statements. It
    must have the same effect as `apply` for each. If it raises, they are applied one by one.

    `marks` is the name of the marks table, which Waltz then creates when it is needed, or the result of
    `marks_table`. `sessions` is the application's `sessionmaker`. Deadlocks and lost connections are retried for
    `patience` seconds before they are reported.

    `trials` is the name of the service, which all its instances share. With it, each decision is executed and applied
    in one database transaction before its append, so a value that the database refuses fails only its own call.
    On PostgreSQL, the trials of all partitions take turns. `independent_partitions` lets them run in parallel: it is
    your promise that no partition reads or writes a row that another one writes.

    `skip` names the records of Waltz that `apply` does not get: the "bookkeeping" of workers, all records of "workers"
    including timers and messages, or "nothing". Erasures and repairs are always applied. `skip_imports` has the ids of
    the imports whose rows this database has already.

    `skip_transactions` names transactions that `apply` does not get, with the values that the reports of stalls show.
    The values in the environment variable `WALTZ_SKIP_TRANSACTIONS` count too. Every rebuild needs the same ones.

    `owned_tables` has the mapped classes, tables or names of tables that belong to the log. From now on, every engine
    of this process with the same host, port and database refuses to write them outside of `apply` and of Alembic.
    Comparisons and the checks read only these tables.

    The constructor does no I/O. Each process opens its own connections, with the engine's pool settings.
    """

    def __init__(
        self,
        engine: Engine,
        apply: Callable[[Transaction, Session], object],
        *,
        apply_together: Callable[[list[Transaction], Session], object] | None = None,
        trials: str | None = None,
        independent_partitions: bool = False,
        marks: str | Table = "waltz_marks",
        sessions: Callable[..., Session] | None = None,
        patience: float = 10,
        skip: SkipRecords = "bookkeeping",
        skip_imports: Iterable[str] = (),
        skip_transactions: Iterable[str] = (),
        owned_tables: Iterable[OwnedTable] = (),
    ) -> None:
        if not isinstance(engine, Engine) or engine.dialect.is_async:
            raise TypeError(f"`Database` needs a synchronous `Engine`, not {engine!r}; for asyncio use `AsyncDatabase`")
        self._read_model_kinds = read_model_kinds(apply)
        apply_together = batch_handler(apply, apply_together)
        require_synchronous(apply, "apply")
        require_synchronous(apply_together or apply, "apply_together")
        self._engine, self._apply, self._sessions = engine, dispatching(apply, apply_together), sessions or Session
        self._pools = pools_for(engine)
        self._marks = new_marks(
            Runtime,
            engine,
            self._pools,
            self._apply_on,
            apply_together is not None,
            marks,
            patience,
            skip,
            skip_imports,
            skip_transactions,
            owned_tables,
            trials,
            independent_partitions,
        )

    @contextlib.contextmanager
    def snapshot(self, decision: Decision | None = None) -> Iterator[Session]:
        """Opens a consistent, read-only snapshot, and reports its mark to `decision` for the conflict check."""
        with self._marks.snapshot(decision) as lease, self._session(lease) as session:
            yield session

    def close(self) -> None:
        """Closes the connections that Waltz has opened in this process. Close the client first."""
        self._marks.close()
        self._pools.get().clear()

    def _with_own_pool(self) -> "Database":
        """A copy whose snapshots don't compete with these for connections."""
        other = copy.copy(self)
        engine = self._engine
        pools = other._pools = pools_for(engine)
        other._marks = self._marks.with_leases(lambda: SessionLease(engine, pools.get(), self._apply_on))
        return other

    def _apply_on(self, transaction: Applied, lease: SessionLease) -> None:
        with self._session(lease) as session:
            finished(self._apply(transaction, session), "apply")

    @contextlib.contextmanager
    def _session(self, lease: SessionLease) -> Iterator[Session]:
        session = self._sessions(bind=lease.connection, **SESSION_OPTIONS)
        with lease.lend(session):
            yield session
