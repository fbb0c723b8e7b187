"""Refuses writes to the log's tables on the application's own connections. The rules are in the native library."""

import contextlib
import contextvars
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from .._errors import DatabaseError
from .._native import Object, library
from .._support.process import PerProcess
from .._support.stack import is_called_from
from .drivers import text_of

_is_bypassing = contextvars.ContextVar("waltz_is_bypassing", default=False)


@contextlib.contextmanager
def bypass_log() -> Iterator[None]:
    """Lets the code in this block write the tables that belong to the log, for a test's fixtures or a repair.

    The log does not record these writes, so a rebuilt database lacks them.
    """
    token = _is_bypassing.set(True)
    try:
        yield
    finally:
        _is_bypassing.reset(token)


class WriteGuard:
    """Guards `tables` in one database. Statements pass while code of the `migration_tools` is on the call stack."""

    def __init__(self, dialect: str, tables: Sequence[str], migration_tools: Sequence[str]) -> None:
        self._native: PerProcess[Object] = PerProcess(lambda: library.ask("write_guard", dialect, list(tables)))
        self._migration_tools = migration_tools

    def check(self, sql: Any, cursor: Any, query: Callable[[str], Iterable[Iterable[Any]]]) -> None:
        """Raises `DatabaseError` if the statement must not run. `query` reads rows on the statement's connection."""
        native = self._native.get()
        text = text_of(sql, cursor)
        answer = native.ask("check", text)
        if answer is None or _is_bypassing.get() or is_called_from(self._migration_tools):
            return
        if answer[0] == "query":
            answer = native.ask("check_with_foreign_keys", text, [list(row) for row in query(answer[1])])
        if answer is not None:
            raise DatabaseError(f"{answer[1]}. For a test's fixtures or a repair, use `with waltz.bypass_log():`")
