"""Wrappers of DB-API connections and cursors, which refuse statements that would end Waltz's transaction."""

import functools
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from ._guard import Guard, refused_call

# The cursor methods that run SQL, and the names that drivers give to the argument that holds it.
_RUN_SQL = frozenset({"execute", "executemany", "copy", "copy_expert", "stream"})
_SQL_ARGUMENTS = ("query", "sql", "statement", "operation")
# Errors of a statement can appear as late as in these methods.
_READ_RESULTS = frozenset({"fetchone", "fetchmany", "fetchall", "nextset"})
# `executescript` of `sqlite3` commits first.
_END_TRANSACTION = frozenset({"begin", "close", "commit", "executescript", "rollback", "set_autocommit"})
_TRANSACTION_SETTINGS = frozenset({"autocommit", "isolation_level"})


class Statements:
    """Executes statements in a database transaction, and refuses those that would end it."""

    def __init__(self, connection: Any, guard: Guard) -> None:
        self._connection, self._guard = connection, guard

    def execute(self, sql: Any, parameters: Any = None) -> Any:
        """Executes a statement and returns a guarded cursor. Use the driver's own parameter style."""
        cursor = self._cursor()
        cursor.execute(*([sql] if parameters is None else [sql, parameters]))
        return cursor

    def executemany(self, sql: Any, parameters: Iterable[Any]) -> Any:
        """Executes a statement once for each set of parameters."""
        cursor = self._cursor()
        cursor.executemany(sql, list(parameters))
        return cursor

    def _cursor(self) -> Any:
        self._guard.require_open()
        return _Cursor(self._connection.cursor(), self._guard)


class _Proxy:
    """Behaves as the driver's object, also for `isinstance`."""

    __slots__ = ("_guard", "_target")
    _target: Any
    _guard: Guard

    def __init__(self, target: Any, guard: Guard) -> None:
        object.__setattr__(self, "_target", target)
        object.__setattr__(self, "_guard", guard)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return type(self._target)

    def __setattr__(self, name: str, value: object) -> None:
        if name in _TRANSACTION_SETTINGS:
            raise refused_call(f"setting `{name}`")
        setattr(self._target, name, value)

    def _run(self, method: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        sql = arguments[0] if arguments else next((named[name] for name in _SQL_ARGUMENTS if name in named), None)
        self._guard.check(sql, self._target)
        return self._watch(method, *arguments, **named)

    def _watch(self, method: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        try:
            result = method(*arguments, **named)
        except Exception as error:
            self._guard.failed(error)
            raise
        return self if result is self._target else result


class _Cursor(_Proxy):
    __slots__ = ()

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._target, name)
        if name in _RUN_SQL:
            return functools.partial(self._run, value)
        if name in _READ_RESULTS:
            return functools.partial(self._watch, value)
        if name == "callproc":
            return functools.partial(self._call, value)
        if name == "executescript":
            raise refused_call("`executescript`")
        return _Connection(value, self._guard) if name == "connection" else value

    def _call(self, callproc: Callable[..., Any], procname: str, *arguments: Any, **named: Any) -> Any:
        self._guard.check(f"CALL {procname}", self._target)
        return self._watch(callproc, procname, *arguments, **named)

    def __iter__(self) -> Iterator[Any]:
        return iter(self.fetchone, None)

    def __next__(self) -> Any:
        return self._watch(next, self._target)

    def __enter__(self) -> "_Cursor":
        self._target.__enter__()
        return self

    def __exit__(self, *exception: object) -> Any:
        return self._target.__exit__(*exception)


class _Connection(_Proxy):
    """The attribute `connection` of a cursor."""

    __slots__ = ()

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._target, name)
        if name in _END_TRANSACTION or (name == "autocommit" and callable(value)):
            raise refused_call(f"`{name}`")
        if name == "query":
            return functools.partial(self._run, value)
        if name == "cursor":
            return lambda *arguments, **named: _Cursor(value(*arguments, **named), self._guard)
        if name in _RUN_SQL:
            return getattr(self.cursor(), name)
        return value
