"""Callbacks that keep a SQL database up to date. The table of marks is that of `waltz-sql`."""

import contextlib
import random
import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, TypeVar

from ._callbacks import Callbacks
from ._decision import Decision
from ._dialects import Dialect
from ._errors import DatabaseError, DatabaseWentBack
from ._native import Transaction
from ._pool import Pool
from ._values import NOTHING, Position

T = TypeVar("T")

_TABLE = re.compile(r"([A-Za-z_]\w{0,62}\.)?[A-Za-z_]\w{0,62}", re.ASCII)
_BYTES_AT_ONCE = 4 << 20


class Statements:
    """Executes statements in a database transaction, and refuses those that would end it."""

    def __init__(self, connection: Any, dialect: Dialect) -> None:
        self._connection, self._dialect = connection, dialect
        self._is_over = False

    def execute(self, sql: str, parameters: Any = None) -> Any:
        """Returns the driver's cursor. Parameters are written as the driver wants them."""
        cursor = self._cursor(sql)
        cursor.execute(*([sql] if parameters is None else [sql, parameters]))
        return cursor

    def executemany(self, sql: str, parameters: Iterable[Any]) -> Any:
        """Executes a statement once for each set of parameters."""
        cursor = self._cursor(sql)
        cursor.executemany(sql, list(parameters))
        return cursor

    def _cursor(self, sql: str) -> Any:
        if self._is_over:
            raise DatabaseError("the database transaction of these statements is over")
        if refused := self._dialect.refused.match(sql):
            raise DatabaseError(f"{refused[1]} would end the database transaction, which Waltz does itself")
        return self._connection.cursor()


class Database(Callbacks):
    """Applies each transaction once, however many instances of any language share the database.

    `connect` opens a DB-API connection of `sqlite3`, `psycopg` or `PyMySQL`; for another driver, `dialect`
    names its database. `apply` changes rows, in the serializable database transaction that moves the mark.
    It may be called again, so it must do nothing else. The table of marks is made now, together with the
    application's own `tables`.

    Deadlocks and lost connections are tried again for `patience` seconds before they are reported.
    """

    def __init__(
        self,
        connect: Callable[[], Any],
        apply: Callable[[Transaction, Statements], object],
        *,
        tables: Iterable[str] = (),
        marks: str = "waltz_marks",
        dialect: str | None = None,
        patience: float = 10,
    ) -> None:
        if not _TABLE.fullmatch(marks):
            raise ValueError(f"{marks!r} can't be the name of a table: use letters, digits and underscores")
        self._apply, self._marks, self._patience = apply, marks, patience
        self._pool = Pool(connect, dialect)
        self._dialect = self._pool.dialect
        # Where writers would poll for their turn, those of this process take it in order.
        self._turn = threading.Lock() if self._dialect.has_one_writer else contextlib.nullcontext()
        self._followed: dict[int, str | None] = {}
        definitions = [tables] if isinstance(tables, str) else list(tables)
        self._patiently(lambda: self._migrate(definitions))

    @contextlib.contextmanager
    def snapshot(self, decision: Decision | None = None) -> Iterator[Statements]:
        """Reads one state of the database. The log judges a decision by the mark of this state."""
        reading, connection = self._patiently(self._begin_reading)
        with reading:
            if decision is not None:
                position = self._stored(connection, decision.partition) or Position(NOTHING)
                self._check(decision.partition, position, decision.mark)
                decision.computed_at(position.mark)
            with self._statements(connection) as statements:
                yield statements
            _run(connection, "COMMIT")

    def close(self) -> None:
        """Closes its connections. Close the client first."""
        self._pool.close()

    def position(self, partition: int) -> Position:
        position = self._patiently(lambda: self._position(partition))
        self._followed[partition] = position.log
        return position

    def follow(self, partition: int, log: str, former: Position | None) -> None:
        was = f"log_id = {_text(former.log)} AND next_id <= {former.mark + 1:d}" if former else "log_id IS NULL"
        update = f"UPDATE {self._marks} SET log_id = {_text(log)} WHERE partition_id = {partition:d} AND {was}"
        self._patiently(lambda: self._change(update))
        if (stored := self.position(partition).log) != log:
            raise DatabaseError(f"partition {partition}: the database follows log {stored}, and not {log}")

    def apply(self, transaction: Transaction) -> None:
        self.apply_some([transaction])

    def apply_some(self, ready: Sequence[Transaction]) -> int:
        # Lazy data is loaded first: no lock of the database is held while the log is asked.
        some, size = [], 0
        for transaction in ready:
            some.append(transaction)
            if (size := size + len(transaction.data)) >= _BYTES_AT_ONCE:
                break
        while True:
            begun: list[Transaction] = []
            try:
                return self._patiently(lambda: self._attempt(some, begun))  # noqa: B023
            except Exception:
                if len(begun) < 2:
                    raise
                # What comes before the one that failed is applied without it.
                del some[len(begun) - 1 :]

    def _attempt(self, some: list[Transaction], begun: list[Transaction]) -> int:
        """One database transaction: how many are applied now, by whichever instance."""
        begun.clear()
        partition, first, last = some[0].partition, some[0].id, some[-1].id
        advance = f"UPDATE {self._marks} SET next_id = {last + 1} WHERE partition_id = {partition}"
        advance += f" AND next_id = {first}"
        if log := self._followed.get(partition):
            advance += f" AND (log_id IS NULL OR log_id = {_text(log)})"
        with self._turn, self._pool.connection() as connection:
            # This alone decides who applies: it locks the row, and of two who try only one finds it.
            if _run(connection, *self._dialect.begin, advance).rowcount != 1:
                position = self._stored(connection, partition) or Position(NOTHING)
                self._check(partition, position, first)
                _run(connection, "COMMIT")
                return min(position.mark, last) - first + 1
            _run(connection, *self._dialect.after_advance, "SAVEPOINT waltz")
            with self._statements(connection) as statements:
                for transaction in some:
                    begun.append(transaction)
                    self._apply(transaction, statements)
            # This fails if the application has passed over an error that ended the transaction.
            _run(connection, "RELEASE SAVEPOINT waltz", "COMMIT")
        return len(some)

    def _begin_reading(self) -> tuple[contextlib.ExitStack, Any]:
        with contextlib.ExitStack() as reading:
            connection = reading.enter_context(self._pool.connection())
            _run(connection, *self._dialect.begin_reading)
            return reading.pop_all(), connection

    def _check(self, partition: int, position: Position, least: int) -> None:
        followed = self._followed.get(partition)
        if followed is not None and position.log not in (None, followed):
            raise DatabaseWentBack(f"partition {partition}: it follows log {position.log}, not {followed}")
        if position.mark < least:
            raise DatabaseWentBack(f"partition {partition}: its mark is {position.mark}, before {least}")

    @contextlib.contextmanager
    def _statements(self, connection: Any) -> Iterator[Statements]:
        statements = Statements(connection, self._dialect)
        try:
            yield statements
        finally:
            statements._is_over = True

    def _migrate(self, tables: list[str]) -> None:
        columns = "partition_id BIGINT NOT NULL PRIMARY KEY, next_id BIGINT NOT NULL, log_id VARCHAR(16)"
        marks = f"CREATE TABLE IF NOT EXISTS {self._marks} ({columns})"
        with self._pool.connection() as connection:
            _run(connection, *self._dialect.before_tables, marks, *tables)
            found = _run(connection, f"SELECT * FROM {self._marks} WHERE 1 = 0")
            found.fetchall()
            # The first release kept no log.
            if "log_id" not in [column[0].lower() for column in found.description]:
                _run(connection, f"ALTER TABLE {self._marks} ADD COLUMN log_id VARCHAR(16)")
            _run(connection, "COMMIT")

    def _position(self, partition: int) -> Position:
        """Makes the partition's row, if no instance has."""
        with self._pool.connection() as connection:
            if position := self._stored(connection, partition):
                return position
        try:
            self._change(f"INSERT INTO {self._marks} (partition_id, next_id) VALUES ({partition:d}, 0)")
        except Exception:
            with self._pool.connection() as connection:
                if position := self._stored(connection, partition):
                    return position
            raise
        return Position(NOTHING)

    def _change(self, statement: str) -> None:
        with self._turn, self._pool.connection() as connection:
            _run(connection, *self._dialect.begin, statement, "COMMIT")

    def _stored(self, connection: Any, partition: int) -> Position | None:
        found = _run(connection, f"SELECT next_id, log_id FROM {self._marks} WHERE partition_id = {partition:d}")
        for row in found.fetchall():
            # The application may have told its driver to give rows as mappings.
            next_id, log = row.values() if hasattr(row, "values") else row
            return Position(next_id - 1, log)
        return None

    def _patiently(self, work: Callable[[], T]) -> T:
        deadline, pause = time.monotonic() + self._patience, 0.0
        while True:
            try:
                return work()
            except Exception as error:
                if not self._dialect.is_transient(error) or time.monotonic() >= deadline:
                    raise
            # The second try comes at once: a lock that another instance held is free now.
            time.sleep(pause * random.uniform(0.5, 1))
            pause = min(1.0, 2 * pause or 0.002)


def _run(connection: Any, *statements: str) -> Any:
    cursor = connection.cursor()
    for statement in statements:
        cursor.execute(statement)
    return cursor


def _text(log: str | None) -> str:
    """The id of a log as a literal. So no statement here depends on how a driver writes parameters."""
    return f"'{int(log or '', 16):016x}'"
