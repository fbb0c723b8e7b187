"""Refuses application SQL that would end Waltz's database transaction. The rules are in the Rust state machine."""

from typing import Any

from ._drivers import describe, text_of
from ._errors import DatabaseError
from ._native import Object


class Guard:
    """Guards one database transaction of Waltz while the application uses it."""

    def __init__(self, operation: Object) -> None:
        self._operation = operation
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
        if refusal := self._operation.ask("check", text_of(sql, cursor)):
            raise DatabaseError(refusal[1])

    def failed(self, error: BaseException) -> None:
        """Reports a statement's error, which may have ended the transaction even if the application catches it."""
        failure = describe(error, from_driver=True)
        if failure.kind != "application" and not self.is_over and not self.is_inherited:
            self.last_error = error
            self._operation.ask("statement_failed", *failure)

    def request_commit(self) -> None:
        """Ends the batch after the transaction that is being applied, or after its atomic group."""
        self._operation.ask("request_commit")


def refused_call(call: str) -> DatabaseError:
    """The error for a method of a driver or framework that would end Waltz's transaction."""
    return DatabaseError(f"{call} would end the database transaction, which Waltz does itself")
