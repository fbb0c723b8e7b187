"""A key store in a SQL database."""

import weakref
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from ._drivers import dialect_of, is_usable_here, unwrapped
from ._native import library
from ._pool import Limits, Pool
from ._process import PerProcess

_Statement = Callable[[str], Sequence[Any]]
"""Returns the SQL and its parameters for a dialect."""


class _Result(NamedTuple):
    rows: Sequence[Sequence[str]]
    changed: int


class _Connection:
    """A connection from the application's `connect`."""

    def __init__(self, connection: Any, dialect: str | None) -> None:
        try:
            driver = unwrapped(connection)
            self.dialect = dialect_of(driver, dialect)
        except BaseException:
            connection.close()
            raise
        self.outer, self.is_borrowed = connection, driver is not connection

    def execute(self, statement: _Statement) -> _Result:
        sql, parameters = statement(self.dialect)
        placeholder = "?" if self.dialect == "sqlite" else "%s"
        cursor = self.outer.cursor()
        cursor.execute(sql.replace("?", placeholder).replace("$1", placeholder).replace("$2", placeholder), parameters)
        result = _Result(cursor.fetchall() if cursor.description else (), cursor.rowcount)
        self.outer.commit()
        return result

    def close(self) -> None:
        self.outer.close()


def _clear(pools: PerProcess[Pool[_Connection]]) -> None:
    if (pool := pools.peek()) is not None:
        pool.clear()


class SqlKeyStore:
    """Stores a vault's keys in the table `waltz_keys`, which it creates on first use.

    The log can't rebuild this table, so give it a database of its own, and back that up. `connect` returns a DB-API
    connection to the primary. `dialect` and the pool's settings are as for `Database`.

    A connection that is the proxy of another pool, as from SQLAlchemy's `engine.raw_connection`, is closed after each
    statement, which returns it. If your pool lends the driver's own connections, pass `pool_idle=0` to get the same.
    """

    def __init__(
        self,
        connect: Callable[[], Any],
        *,
        dialect: str | None = None,
        pool_size: int = 10,
        pool_lifetime: float = 1800,
        pool_idle: float = 300,
    ) -> None:
        limits = Limits(pool_size, wait=0, lifetime=pool_lifetime, idle=pool_idle)

        def new_pool() -> Pool[_Connection]:
            return Pool(
                lambda: _Connection(connect(), dialect),
                limits,
                has_one_writer=False,
                is_usable_here=lambda connection: is_usable_here(connection.outer, connection.dialect),
            )

        self._pools, self._has_table = PerProcess(new_pool), False
        weakref.finalize(self, _clear, self._pools)
        self._create, self._get, self._insert, self._update = library.ask("key_table")

    def get(self, name: str) -> str | None:
        self._ensure_table()
        rows = self._execute(lambda _: (self._get, (name,))).rows
        return rows[0][0] if rows else None

    def insert(self, name: str, value: str) -> None:
        self._execute(lambda _: (self._insert, (value, name)))

    def update(self, name: str, value: str) -> None:
        self._execute(lambda _: (self._update, (value, name)))

    def get_entries(self, names: Sequence[str]) -> dict[str, str]:
        self._ensure_table()
        return {row[0]: row[1] for row in self._execute_bulk("get_entries", names).rows}

    def insert_entries(self, entries: Sequence[Sequence[str]]) -> int:
        return max(0, self._execute_bulk("insert_entries", entries).changed)

    def close(self) -> None:
        """Closes this process's connections. The store stays usable, and connects again when it is used."""
        self._close_connections()

    def _close_connections(self) -> None:
        _clear(self._pools)

    def _ensure_table(self) -> None:
        if not self._has_table:
            try:
                self._execute(lambda _: (self._create, ()))
            except Exception:
                # It can fail although the table exists: in a race, or for lack of the privilege.
                self._execute(lambda _: (self._get, ("",)))
            self._has_table = True

    def _execute_bulk(self, operation: str, argument: object) -> _Result:
        return self._execute(lambda dialect: library.ask("key_statement", operation, dialect == "postgresql", argument))

    def _execute(self, statement: _Statement) -> _Result:
        try:
            return self._execute_once(statement)
        except Exception:
            # The server may have restarted or become a replica. Each of the statements is safe to repeat.
            self._close_connections()
        return self._execute_once(statement)

    def _execute_once(self, statement: _Statement) -> _Result:
        pool, reusable = self._pools.get(), False
        pooled = pool.take(for_snapshot=False)
        try:
            result = pooled.connection.execute(statement)
            reusable = not pooled.connection.is_borrowed
        finally:
            pool.give_back(pooled, reusable=reusable)
        return result


class PooledKeyStore(SqlKeyStore):
    """A key store on a framework's pool. `clear` closes that pool's connections, and leaves it usable."""

    def __init__(self, borrow: Callable[[], Any], clear: Callable[[], None], *, dialect: str | None = None) -> None:
        super().__init__(borrow, dialect=dialect, pool_idle=0)
        self._clear = clear

    def _close_connections(self) -> None:
        self._clear()
