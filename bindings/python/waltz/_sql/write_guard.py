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

type Query = Callable[[str], Iterable[Iterable[Any]]]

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


def database_query(dialect: str) -> str:
    """The query for two values: the identity of all that a connection can reach, and that of its database."""
    return str(library.ask("database_query", dialect))


class WriteGuard:
    """Guards `tables` on one kind of connection. If it `is_foreign`, it is configured separately from `apply`'s."""

    def __init__(self, dialect: str, tables: Sequence[str], *, is_foreign: bool = False) -> None:
        self._native: PerProcess[Object] = PerProcess(
            lambda: library.ask("write_guard", dialect, list(tables), is_foreign)
        )

    def check(
        self, sql: Any, cursor: Any, query: Query, is_exempt: Callable[[], bool], query_like_apply: Query | None = None
    ) -> None:
        """Raises `DatabaseError` if the statement must not run, unless `is_exempt` returns true, as in a migration.

        `query` reads rows on the statement's connection. A foreign guard also needs `query_like_apply`, which reads
        rows on a connection like those of `apply`.
        """
        native = self._native.get()
        text = text_of(sql, cursor)
        answer = native.ask("check", text)
        if answer is None or _is_bypassing() or is_exempt():
            return
        if answer[0] == "query":
            answer = native.ask("check_with_foreign_keys", text, _rows(query, answer[1]))
        if answer is not None and answer[0] == "tables":
            rows_of_apply = None if query_like_apply is None else _rows(query_like_apply, answer[1])
            answer = native.ask("check_with_tables", text, _rows(query, answer[1]), rows_of_apply)
        if answer is not None:
            raise DatabaseError(f"{answer[1]}. For a test's fixtures or a repair, use `with waltz.bypass_log():`")


def _rows(query: Query, sql: str) -> list[list[Any]]:
    return [list(row) for row in query(sql)]
