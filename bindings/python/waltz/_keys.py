"""A key store in a SQL database."""

import contextlib
from collections.abc import Callable
from typing import Any

from ._drivers import dialect_of, unwrapped
from ._native import library


class SqlKeyStore:
    """Stores a vault's keys in the table `waltz_keys`, which it creates on first use.

    The log can't rebuild this table, so give it a database of its own, and back that up. `connect` returns a DB-API
    connection to the primary, which is closed after each statement. Use a pool, such as SQLAlchemy's
    `engine.raw_connection`. `dialect` is as for `Database`.
    """

    def __init__(self, connect: Callable[[], Any], *, dialect: str | None = None) -> None:
        self._connect, self._dialect, self._has_table = connect, dialect, False
        self._create, self._get, self._insert, self._update = library.ask("key_table")

    def get(self, name: str) -> str | None:
        if not self._has_table:
            try:
                self._execute(self._create)
            except Exception:
                # It can fail although the table exists: in a race, or for lack of the privilege.
                self._execute(self._get, name)
            self._has_table = True
        return self._execute(self._get, name)

    def insert(self, name: str, value: str) -> None:
        self._execute(self._insert, value, name)

    def update(self, name: str, value: str) -> None:
        self._execute(self._update, value, name)

    def _execute(self, sql: str, *parameters: str) -> str | None:
        with contextlib.closing(self._connect()) as connection:
            placeholder = "?" if dialect_of(unwrapped(connection), self._dialect) == "sqlite" else "%s"
            cursor = connection.cursor()
            cursor.execute(sql.replace("$1", placeholder).replace("$2", placeholder), parameters)
            rows = cursor.fetchall() if cursor.description else None
            connection.commit()
        return rows[0][0] if rows else None


class PooledKeyStore(SqlKeyStore):
    """A key store on a pool of its own. `clear` closes that pool's connections, and leaves it usable."""

    def __init__(self, borrow: Callable[[], Any], clear: Callable[[], None], *, dialect: str | None = None) -> None:
        super().__init__(borrow, dialect=dialect)
        self._clear = clear

    def close(self) -> None:
        self._clear()

    def _execute(self, sql: str, *parameters: str) -> str | None:
        try:
            return super()._execute(sql, *parameters)
        except Exception:
            # The server may have restarted or become a replica. Each of the statements is safe to repeat.
            self._clear()
        return super()._execute(sql, *parameters)
