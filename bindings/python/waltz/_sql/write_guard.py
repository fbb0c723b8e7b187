"""Refuses writes to the log's tables on the application's own connections. The rules are in the native library."""

import contextlib
import contextvars
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from .._errors import DatabaseError
from .._native import Object, library
from .._support.process import PerProcess
from .drivers import text_of

# A task or a worker that starts in a block of `bypass_log` copies the context, and may outlive the block.
_end_of_bypass: contextvars.ContextVar[threading.Event | None] = contextvars.ContextVar("waltz_bypass", default=None)


@contextlib.contextmanager
def bypass_log() -> Iterator[None]:
    """Lets the code in this block write the tables that belong to the log, for a test's fixtures or a repair.

    The log does not record these writes, so a rebuilt database lacks them.
    """
    end = threading.Event()
    token = _end_of_bypass.set(end)
    try:
        yield
    finally:
        end.set()
        _end_of_bypass.reset(token)


def _is_bypassing() -> bool:
    end = _end_of_bypass.get()
    return end is not None and not end.is_set()


class WriteGuard:
    """Guards `tables` in one database. All statements pass if `is_migrating` returns true in their thread."""

    def __init__(self, dialect: str, tables: Sequence[str], is_migrating: Callable[[], bool]) -> None:
        self._native: PerProcess[Object] = PerProcess(lambda: library.ask("write_guard", dialect, list(tables)))
        self._is_migrating = is_migrating

    def check(self, sql: Any, cursor: Any, query: Callable[[str], Iterable[Iterable[Any]]]) -> None:
        """Raises `DatabaseError` if the statement must not run. `query` reads rows on the statement's connection."""
        native = self._native.get()
        text = text_of(sql, cursor)
        answer = native.ask("check", text)
        if answer is None or _is_bypassing() or self._is_migrating():
            return
        if answer[0] == "query":
            answer = native.ask("check_with_foreign_keys", text, [list(row) for row in query(answer[1])])
        if answer is not None:
            raise DatabaseError(f"{answer[1]}. For a test's fixtures or a repair, use `with waltz.bypass_log():`")
