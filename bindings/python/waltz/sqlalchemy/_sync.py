"""Callbacks for synchronous SQLAlchemy sessions."""

import contextlib
import copy
from collections.abc import Callable, Iterable, Iterator
from typing import Unpack

from sqlalchemy import Engine, Table
from sqlalchemy.orm import Session

from .._execution.decision import Decision
from .._native import Transaction
from .._sql.application import Application, ByEvent, DatabaseOptions
from .._sql.lease import Applied
from .._sql.marks import MarksCallbacks
from .._sql.runtime import Runtime
from .._support.functions import finished
from ._lease import SESSION_OPTIONS, SessionLease, new_marks
from ._pools import pools_for
from ._write_guard import OwnedTable

type Apply = Callable[[Transaction, Session], object]


class Database(MarksCallbacks[SessionLease]):
    """Applies each transaction once, however many instances of any language share the database.

    `apply` gets a new session for each transaction, inside the serializable database transaction that moves the mark.
    It may be called again, so it must do nothing but use that session. Waltz flushes and commits.

    `apply_together` gets a list of two or more consecutive transactions in place of `apply`, for bulk statements. It
    must have the same effect as `apply` for each. If it raises, they are applied one by one.

    `marks` is the name of the marks table, which Waltz then creates when it is needed, or the result of
    `marks_table`. `sessions` is the application's `sessionmaker`. Deadlocks and lost connections are retried for
    `patience` seconds before they are reported.

    `apply` is a mapping from event to function, or one function for all `events`. `waltz.DatabaseOptions` describes
    `events`, `trials` and the other `options`.

    `owned_tables` is required. It has the mapped classes, tables or names of tables that belong to the log. From now
    on, every engine of this process with the same host, port and database refuses to write them outside of `apply` and
    of Alembic. Trials may write only these tables, and comparisons and the checks read only these.

    The constructor does no I/O. Each process opens its own connections, with the engine's pool settings.
    """

    def __init__(
        self,
        engine: Engine,
        apply: Apply | ByEvent[Apply],
        *,
        apply_together: Callable[[list[Transaction], Session], object] | None = None,
        marks: str | Table = "waltz_marks",
        sessions: Callable[..., Session] | None = None,
        patience: float = 10,
        owned_tables: Iterable[OwnedTable] = (),
        **options: Unpack[DatabaseOptions],
    ) -> None:
        if not isinstance(engine, Engine) or engine.dialect.is_async:
            raise TypeError(f"`Database` needs a synchronous `Engine`, not {engine!r}; for asyncio use `AsyncDatabase`")
        application = Application(apply, apply_together, options)
        self._engine, self._apply, self._sessions = engine, application.apply, sessions or Session
        self._pools = pools_for(engine)
        self._marks = new_marks(
            Runtime,
            engine,
            self._pools,
            self._apply_on,
            application,
            marks,
            patience,
            owned_tables,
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

    def _with_own_pool(self) -> Database:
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
