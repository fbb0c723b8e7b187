"""Connections to a database that are used again."""

import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import Any

from ._dialects import dialect_of


class Pool:
    """Has as many connections as were ever used at once."""

    def __init__(self, connect: Callable[[], Any], dialect: str | None) -> None:
        self._connect = connect
        first = self._open()
        self.dialect = dialect_of(first, dialect)
        self._shared: list[Any] = []
        self._own = threading.local()
        self._idle().append(first)

    @contextlib.contextmanager
    def connection(self) -> Iterator[Any]:
        """Its user ends the transactions that it begins. An exception rolls them back."""
        idle = self._idle()
        try:
            connection = idle.pop()
        except IndexError:
            connection = self._open()
        try:
            yield connection
        except BaseException:
            # Where the driver has not begun the transaction, its own `rollback` may do nothing.
            _give_back(idle, connection, lambda: connection.cursor().execute("ROLLBACK"))
            raise
        _give_back(idle, connection, connection.rollback)

    def close(self) -> None:
        """Connections that belong to other threads close when they are collected."""
        idle = self._idle()
        while idle:
            idle.pop().close()
        self._own = threading.local()

    def _idle(self) -> list[Any]:
        idle: list[Any] = self._shared if self.dialect.has_threads else vars(self._own).setdefault("idle", [])
        return idle

    def _open(self) -> Any:
        """Transactions begin by a statement, so the driver must begin none."""
        connection = self._connect()
        # `sqlite3` does not while one is open, unless it was told to keep one open.
        autocommit = getattr(connection, "autocommit", None)
        if autocommit is False:
            connection.commit()
            connection.autocommit = True
        return connection


def _give_back(idle: list[Any], connection: Any, roll_back: Callable[[], object]) -> None:
    try:
        roll_back()
    # It is broken, and the database rolls back by itself.
    except Exception:
        with contextlib.suppress(Exception):
            connection.close()
    else:
        idle.append(connection)
