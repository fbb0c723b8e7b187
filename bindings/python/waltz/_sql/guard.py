"""Refuses application SQL that would end Waltz's database transaction. The rules are in the Rust state machine."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from .._errors import DatabaseError
from .._native import Object
from .drivers import describe, is_plain_iterator, is_server_side, text_of
from .watchdog import Watch

_END = object()


class Guard:
    """Guards one database transaction of Waltz while the application uses it."""

    def __init__(self, operation: Object, watch: Watch) -> None:
        self._operation = operation
        self.watch = watch
        self.has_results = False
        """Whether a statement of the application has succeeded."""
        self.is_over = False
        self.last_error: BaseException | None = None
        """The latest database error, which the application may have caught."""

    @property
    def is_inherited(self) -> bool:
        """Whether the transaction belongs to the parent of this process."""
        return self._operation.inherited

    def require_open(self) -> None:
        """Raises `DatabaseError` if the application may not use the transaction any more."""
        if self._operation.inherited:
            raise DatabaseError("this database transaction belongs to the parent process: take a new snapshot")
        if self.is_over:
            raise DatabaseError("the database transaction of these statements is over")

    def check(self, sql: Any, cursor: Any) -> None:
        """Raises `DatabaseError` if the statement must not run."""
        self.require_open()
        self.watch.require_time_left()
        text = sql if type(sql) is str and sql.isascii() else text_of(sql, cursor)
        if refusal := self._operation.ask("check", text):
            raise DatabaseError(refusal[1])

    def fetches_lazily(self, cursor: Any) -> bool:
        """Whether a framework's fetches from this cursor have to go through `waiting`."""
        return is_server_side(cursor)

    def close_at_end(self, result: Any) -> None:
        """Notes an object that uses the connection until it is closed. Only a trial goes on using that connection."""

    def require_backup_possible(self) -> None:
        """Raises `DatabaseError` if `backup` of `sqlite3` would wait for this transaction for ever."""

    def begin_wait(self) -> None:
        """With `end_wait`, this replaces `waiting` for a framework that only has hooks before and after a statement."""
        self.watch.begin_wait()

    def end_wait(self) -> None:
        self.watch.end_wait()

    def waiting(self, call: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        """Makes a call of the application that waits for the database, under the watchdog."""
        self.watch.begin_wait()
        try:
            result = call(*arguments, **named)
        except Exception as error:
            self.failed(error)
            raise
        finally:
            self.watch.end_wait()
        self.has_results = True
        return result

    def failed(self, error: BaseException) -> None:
        """Reports a statement's error, which may have ended the transaction even if the application catches it."""
        failure = describe(self.watch.error or error, from_driver=True)
        if failure.kind != "application" and not self.is_over and not self.is_inherited:
            self.last_error = error
            self._operation.ask("statement_failed", *failure)

    def allow_hidden_savepoint(self) -> None:
        """Reports that the driver may roll back to a savepoint with a statement that the guard does not see."""
        self._operation.ask("may_have_rolled_back")

    def request_commit(self) -> bool:
        """Returns whether the latest `apply`'s hooks may run. If so, the batch ends after it or its atomic group."""
        return bool(self._operation.ask("request_commit"))


class Streaming:
    """Wraps a server-side cursor or psycopg's `Copy`, each of whose methods may wait for the database."""

    _target: Any
    _guard: Guard

    def __init__(self, target: Any, guard: Guard) -> None:
        vars(self).update(_target=target, _guard=guard)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return type(self._target)

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._target, name)
        return partial(self._call, value) if getattr(value, "__self__", None) is self._target else value

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._target, name, value)

    def __iter__(self) -> Iterator[Any]:
        rows = iter(self._target)
        while (row := self._guard.waiting(next, rows, _END)) is not _END:
            yield row

    def __enter__(self) -> Streaming:
        return Streaming(self._guard.waiting(self._target.__enter__), self._guard)

    def __exit__(self, *exception: object) -> Any:
        return self._guard.waiting(self._target.__exit__, *exception)

    def _call(self, method: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        result = self._guard.waiting(method, *arguments, **named)
        return iter(Streaming(result, self._guard)) if is_plain_iterator(result) else result


def refused_call(call: str) -> DatabaseError:
    """The error for a method of a driver or framework that would end Waltz's transaction."""
    return DatabaseError(f"{call} would end the database transaction, which Waltz does itself")
