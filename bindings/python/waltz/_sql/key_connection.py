"""A DB-API connection of a key store, which may be borrowed from the application's pool."""

import contextlib
import functools
from collections.abc import Callable, Sequence
from typing import Any

from .drivers import dialect_of, is_autocommit, shut_down, unwrapped

# The modules that define the `close` of the drivers' own connections.
_DRIVERS = ("psycopg", "psycopg2", "pymysql", "MySQLdb", "_mysql", "sqlite3")


def _package(kind: type) -> str:
    return kind.__module__.partition(".")[0]


class KeyConnection:
    """Is in autocommit mode from `prepare` until `close`."""

    def __init__(self, connection: Any, dialect: str | None) -> None:
        try:
            self.driver = unwrapped(connection)
            self.dialect = dialect_of(self.driver, dialect)
        except BaseException:
            connection.close()
            raise
        self.outer = connection
        self._is_prepared = False
        self._set_autocommit: Callable[[bool], object] | None = None
        """Set if the connection came without autocommit."""

    @property
    def is_proxy(self) -> bool:
        return self.driver is not self.outer

    @property
    def may_be_borrowed(self) -> bool:
        """Whether `close` may do more than disconnect. `psycopg_pool` marks its connections with `_pool`."""
        owner = next((kind for kind in type(self.outer).__mro__ if "close" in vars(kind)), object)
        return (
            self.is_proxy
            or _package(owner) not in _DRIVERS
            or "close" in getattr(self.outer, "__dict__", ())
            or getattr(self.outer, "_pool", None) is not None
        )

    @property
    def is_tied_to_thread(self) -> bool:
        """`sqlite3` and Django refuse a connection that another thread has opened."""
        return self.dialect == "sqlite" or hasattr(self.outer, "validate_thread_sharing")

    def prepare(self) -> None:
        if self._is_prepared:
            return
        # `connect` may have left a transaction open, with settings or an old snapshot.
        self.outer.commit()
        autocommit = getattr(self.driver, "autocommit", None)
        if autocommit is False:
            self._set_autocommit = functools.partial(setattr, self.driver, "autocommit")
        elif callable(autocommit) and not is_autocommit(self.driver):
            self._set_autocommit = autocommit
        if self._set_autocommit is not None:
            self._set_autocommit(True)
        self._is_prepared = True

    def execute(self, sql: str, parameters: Sequence[str], in_transaction: bool) -> tuple[int, list[list[object]]]:
        """Returns the number of changed rows, and the rows."""
        # Not every driver or proxy can switch to autocommit. Only on MySQL does a needless commit cost a round trip.
        commits = not in_transaction and not hasattr(self.driver, "get_autocommit")
        cursor = self.outer.cursor()
        # Behind PgBouncer, the name of a prepared statement may stand for another client's statement.
        options = {"prepare": False} if _package(type(cursor)) == "psycopg" else {}
        try:
            cursor.execute(sql if self.dialect == "sqlite" else sql.replace("?", "%s"), parameters, **options)
            rows = cursor.fetchall() if cursor.description else ()
            changed = max(0, cursor.rowcount)
            if commits:
                self.outer.commit()
        except Exception:
            if commits:
                with contextlib.suppress(Exception):
                    self.outer.rollback()
            raise
        return changed, [list(row.values() if hasattr(row, "values") else row) for row in rows]

    def invalidate(self) -> None:
        """Precedes `close`, and keeps a pool from lending the connection again. It does not wait for the server."""
        shut_down(self.driver)
        with contextlib.suppress(Exception):
            if hasattr(getattr(self.outer, "_pool", None), "_invalidate"):
                # As SQLAlchemy does after a disconnect, this also replaces the pool's idle connections.
                self.outer._pool._invalidate(self.outer)
            else:
                # A driver notices a closed socket only when it uses it.
                self.outer.cursor().execute("ROLLBACK")

    def close(self) -> None:
        try:
            if self._set_autocommit is not None and self.may_be_borrowed:
                self._set_autocommit(False)
        finally:
            self.outer.close()
