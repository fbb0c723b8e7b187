"""Wrappers of DB-API connections and cursors, which refuse statements that would end Waltz's transaction."""

import functools
import weakref
from collections.abc import Callable, Iterable, Iterator
from types import GeneratorType
from typing import Any, NoReturn

from .drivers import is_plain_iterator, is_server_side
from .guard import Guard, Streaming, refused_call

# The cursor methods that run SQL, and the names that drivers give to the argument that holds it.
_RUN_SQL = frozenset({"execute", "executemany", "copy", "copy_expert", "stream"})
_SQL_ARGUMENTS = ("query", "sql", "statement", "operation")
# Errors of a statement can appear as late as in these methods. They also work after the transaction has ended.
_READ_RESULTS = frozenset({"close", "fetchall", "fetchmany", "nextset", "scroll"})
# `executescript` of `sqlite3` commits first, and `set_isolation_level` of `psycopg2` rolls back.
_END_TRANSACTION = frozenset(
    {"autocommit", "begin", "close", "commit", "executescript", "reset", "rollback"}
    | {"set_autocommit", "set_isolation_level"}
)
_TRANSACTION_SETTINGS = frozenset({"autocommit", "isolation_level"})
# These are guarded even if the object only passes them on to another one, as the wrappers of pools and tracers do.
_BY_NAME = _RUN_SQL | _READ_RESULTS | _END_TRANSACTION | {"callproc", "cursor", "query"}
_END = object()
_MOST_SPARE_CURSORS = 16


class SpareCursors:
    """Reuses the cursors of psycopg within one database transaction, for statements with the same text.

    A new cursor has to look up its adapters, which takes a quarter of the driver's time for a short statement. A cursor
    is reused only if the application has dropped it, and has called nothing on it but `fetchone`. Any other attribute
    could keep the driver's cursor reachable, or change how it behaves.
    """

    def __init__(self) -> None:
        self._cursors: dict[str, tuple[Any, weakref.ref[_Cursor]]] = {}
        self._capacity = _MOST_SPARE_CURSORS

    def take(self, sql: str) -> Any:
        """Returns a cursor of the driver, or `None`."""
        spare = self._cursors.pop(sql, None)
        return spare[0] if spare is not None and spare[1]() is None else None

    def keep(self, sql: str, cursor: _Cursor) -> None:
        if len(self._cursors) < self._capacity:
            self._cursors[sql] = cursor._target, weakref.ref(cursor)

    def forget(self, target: Any) -> None:
        for sql, (kept, _) in self._cursors.copy().items():
            if kept is target:
                self._cursors.pop(sql, None)

    def close(self) -> None:
        """Ends the reuse, because the application may change the connection's settings, which only new cursors get."""
        self._capacity = 0
        self._cursors.clear()


class Statements:
    """Executes statements in a database transaction, and refuses those that would end it."""

    def __init__(self, connection: Any, guard: Guard, spare: SpareCursors | None = None) -> None:
        self._connection = connection
        self._guard = guard
        self._spare = spare

    def execute(self, sql: Any, parameters: Any = None) -> Any:
        """Executes a statement and returns a guarded cursor. Use the driver's own parameter style."""
        spare = self._spare if type(sql) is str else None
        if spare is None or (target := spare.take(sql)) is None:
            target = self._new_cursor()
        self._guard.check(sql, target)
        self._guard.waiting(target.execute, *((sql,) if parameters is None else (sql, parameters)))
        cursor = self._guarded(target)
        if spare is not None:
            spare.keep(sql, cursor)
        return cursor

    def executemany(self, sql: Any, parameters: Iterable[Any]) -> Any:
        """Executes a statement once for each set of parameters."""
        cursor = self._guarded(self._new_cursor())
        cursor.executemany(sql, list(parameters))
        return cursor

    def _new_cursor(self) -> Any:
        self._guard.require_open()
        return self._connection.cursor()

    def _guarded(self, target: Any) -> Any:
        if self._spare is None:
            return _Cursor(target, self._guard)
        return _ReusableCursor(target, self._guard, self._spare)


class _Proxy:
    """Behaves as the driver's object, also for `isinstance`, `dir` and comparisons."""

    __slots__ = ("__weakref__", "_guard", "_target")
    _target: Any
    _guard: Guard

    def __init__(self, target: Any, guard: Guard) -> None:
        object.__setattr__(self, "_target", target)
        object.__setattr__(self, "_guard", guard)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return type(self._target)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Proxy) and other._target is self._target and other._guard is self._guard

    def __hash__(self) -> int:
        return id(self._target)

    def __repr__(self) -> str:
        return f"<guarded {self._target!r}>"

    def __dir__(self) -> Iterable[str]:
        return dir(self._target)

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._target, name)
        # Exception classes and row factories are callable too, but are not bound to the object.
        is_method = getattr(value, "__self__", None) is self._target or (name in _BY_NAME and callable(value))
        return self._method(name, value) if is_method else value

    def __setattr__(self, name: str, value: object) -> None:
        self._require_settable(name)
        setattr(self._target, name, value)

    def __delattr__(self, name: str) -> None:
        self._require_settable(name)
        delattr(self._target, name)

    def _require_settable(self, name: str) -> None:
        if name in _TRANSACTION_SETTINGS:
            raise refused_call(f"setting `{name}`")

    def _method(self, name: str, method: Callable[..., Any]) -> Callable[..., Any]:
        """Returns what the application gets instead of a method of the driver's object."""
        if name in _END_TRANSACTION:
            return functools.partial(_refuse, name)
        return functools.partial(self._while_open, method)

    def _while_open(self, method: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        """Once the transaction has ended, the connection may belong to another one."""
        self._guard.require_open()
        return self._watch(method, *arguments, **named)

    def _run(self, method: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        sql = arguments[0] if arguments else next((named[name] for name in _SQL_ARGUMENTS if name in named), None)
        self._guard.check(sql, self._target)
        return self._watch(method, *arguments, **named)

    def _watch(self, method: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        result = self._guard.waiting(method, *arguments, **named)
        if is_plain_iterator(result):
            return self._stream(result)
        return self if result is self._target else result

    def _stream(self, rows: Iterator[Any]) -> Iterator[Any]:
        """Guards an iterator of the driver, which uses the connection only when it is advanced."""
        try:
            while (row := self._while_open(next, rows, _END)) is not _END:
                yield row
        finally:
            if isinstance(rows, GeneratorType):
                rows.close()


class _Cursor(_Proxy):
    __slots__ = ("_connection",)
    _connection: _Connection | None

    def __init__(self, target: Any, guard: Guard, connection: _Connection | None = None) -> None:
        super().__init__(target, guard)
        object.__setattr__(self, "_connection", connection)

    @property
    def connection(self) -> _Connection | None:
        inner = self._target.connection
        if inner is None:
            return None
        if self._connection is None:
            object.__setattr__(self, "_connection", _Connection(inner, self._guard))
        return self._connection

    def fetchone(self) -> Any:
        """Nearly every decision calls this, so it avoids the cost of `__getattr__`."""
        return self._watch(self._target.fetchone)

    def _method(self, name: str, method: Callable[..., Any]) -> Callable[..., Any]:
        if name == "executemany":
            return functools.partial(self._run_many, method)
        if name == "copy":
            return lambda *arguments, **named: Streaming(self._run(method, *arguments, **named), self._guard)
        if name in _RUN_SQL:
            return functools.partial(self._run, method)
        if name in ("fetchall", "fetchmany") and self._guard.watch.is_active and not is_server_side(self._target):
            # Converting many rows takes long while the server is idle, which would look like a silent connection.
            return method
        if name in _READ_RESULTS:
            return functools.partial(self._watch, method)
        if name == "callproc":
            return functools.partial(self._call, method)
        return super()._method(name, method)

    def _run_many(self, executemany: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        """Exhausts generators first. They are the application's code, whose errors are not those of the database."""
        named = {name: _exhausted(value) for name, value in named.items()}
        return self._run(executemany, *map(_exhausted, arguments), **named)

    def _call(self, callproc: Callable[..., Any], /, procname: str, *arguments: Any, **named: Any) -> Any:
        self._guard.check(f"CALL {procname}", self._target)
        return self._watch(callproc, procname, *arguments, **named)

    def __iter__(self) -> Iterator[Any]:
        if isinstance(self._target, Iterator):
            return self
        # Older versions of psycopg and mysqlclient have cursors that are iterable, but are not iterators.
        return self._rows()

    def _rows(self) -> Iterator[Any]:
        rows = iter(self._target)
        while (row := self._watch(next, rows, _END)) is not _END:
            yield row

    def __next__(self) -> Any:
        return self._watch(next, self._target)

    def __enter__(self) -> _Cursor:
        if not hasattr(self._target, "__enter__"):
            raise TypeError(f"{self._target!r} does not support the context manager protocol")
        self._target.__enter__()
        return self

    def __exit__(self, *exception: object) -> Any:
        return self._watch(self._target.__exit__, *exception)


class _ReusableCursor(_Cursor):
    """Tells `SpareCursors` about each use after which it must not reuse the driver's cursor."""

    __slots__ = ("_spare",)
    _spare: SpareCursors

    def __init__(self, target: Any, guard: Guard, spare: SpareCursors) -> None:
        super().__init__(target, guard)
        object.__setattr__(self, "_spare", spare)

    @property
    def connection(self) -> _Connection | None:
        self._spare.close()
        return super().connection

    def __getattr__(self, name: str) -> Any:
        self._spare.forget(self._target)
        return super().__getattr__(name)

    def _require_settable(self, name: str) -> None:
        self._spare.forget(self._target)
        super()._require_settable(name)

    def __iter__(self) -> Iterator[Any]:
        # A spare cursor would keep a large result in memory.
        self._spare.forget(self._target)
        return super().__iter__()

    def __exit__(self, *exception: object) -> Any:
        self._spare.forget(self._target)
        return super().__exit__(*exception)


class _Connection(_Proxy):
    """The attribute `connection` of a cursor."""

    __slots__ = ()

    def _require_settable(self, name: str) -> None:
        self._guard.require_open()
        super()._require_settable(name)

    def _method(self, name: str, method: Callable[..., Any]) -> Callable[..., Any]:
        if name == "query":
            return functools.partial(self._run, method)
        if name == "blobopen":
            return functools.partial(self._open_blob, method)
        if name == "backup":
            self._guard.require_backup_possible()
        if name == "transaction":
            self._guard.allow_hidden_savepoint()
        if name == "cursor":
            return functools.partial(self._cursor, method)
        if name in _RUN_SQL:
            return lambda *arguments, **named: getattr(self.cursor(), name)(*arguments, **named)
        return super()._method(name, method)

    def _cursor(self, cursor: Callable[..., Any], /, *arguments: Any, **named: Any) -> _Cursor:
        return _Cursor(self._while_open(cursor, *arguments, **named), self._guard, self)

    def _open_blob(self, blobopen: Callable[..., Any], /, *arguments: Any, **named: Any) -> _Blob:
        blob = self._while_open(blobopen, *arguments, **named)
        self._guard.close_at_end(blob)
        return _Blob(blob, self._guard)

    def __enter__(self) -> NoReturn:
        raise refused_call("`with` on the connection")

    def __exit__(self, *exception: object) -> None:
        """Python looks this method up before it calls `__enter__`."""


class _Blob(Streaming):
    """A blob of `sqlite3`, which works only on the thread of its connection."""

    def __enter__(self) -> _Blob:
        self._guard.waiting(self._target.__enter__)
        return self

    def __len__(self) -> int:
        length: int = self._guard.waiting(len, self._target)
        return length

    def __getitem__(self, index: int | slice) -> Any:
        return self._guard.waiting(self._target.__getitem__, index)

    def __setitem__(self, index: int | slice, value: object) -> None:
        self._guard.waiting(self._target.__setitem__, index, value)


def _refuse(name: str, /, *_arguments: object, **_named: object) -> NoReturn:
    raise refused_call(f"`{name}`")


def _exhausted(value: object) -> object:
    return list(value) if isinstance(value, Iterator) else value
