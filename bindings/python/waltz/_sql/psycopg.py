"""Executes the state machine's statements on a connection of psycopg 3, without a cursor.

A cursor costs more processor time than these statements do, and psycopg would send BEGIN in a round trip of its own.
"""

import sys
from collections.abc import Sequence
from typing import Any

from .._support.ctrl_c import is_main_thread

# From libpq.
_IDLE = 0
_IN_TRANSACTION = 2
_IN_FAILED_TRANSACTION = 3
_COMMAND_OK = 1
_TUPLES_OK = 2
_FATAL_ERROR = 7


def execute_directly(connection: Any, sql: str, *, in_transaction: bool) -> tuple[int, Sequence[Any] | None]:
    """Implements `Lease.execute`. `sql` may have several statements, of which the last one gives the result."""
    libpq = connection.pgconn
    text = _encode(connection, sql, in_transaction)
    if "gevent" in sys.modules or is_main_thread():
        # `exec_` is cheaper, but it would hold up all greenlets and signal handlers.
        libpq.send_query(text)
        return _rows_of(_error_or_last(_receive(connection)), connection)
    return _rows_of(libpq.exec_(text), connection)


async def execute_directly_async(
    connection: Any, sql: str, *, in_transaction: bool
) -> tuple[int, Sequence[Any] | None]:
    """Like `execute_directly`, for an `AsyncConnection`."""
    connection.pgconn.send_query(_encode(connection, sql, in_transaction))
    return _rows_of(_error_or_last(await _receive(connection)), connection)


def _encode(connection: Any, sql: str, in_transaction: bool) -> bytes:
    if in_transaction and connection.pgconn.transaction_status == _IDLE:
        sql = sql.replace("SET", "BEGIN", 1) if sql.startswith("SET TRANSACTION") else f"BEGIN; {sql}"
    return sql.encode("ascii" if sql.isascii() else connection.info.encoding)


def _error_or_last(results: list[Any]) -> Any:
    return next((one for one in results if one.status == _FATAL_ERROR), results[-1])


def _rows_of(result: Any, connection: Any) -> tuple[int, Sequence[Any] | None]:
    if (status := result.status) == _COMMAND_OK:
        return result.command_tuples or 0, None
    if status != _TUPLES_OK:
        raise _error_of(result, connection)
    count = result.ntuples
    return count, [result.get_value(0, column) for column in range(result.nfields)] if count else None


def is_idle(connection: Any) -> bool:
    """Whether a rollback would have nothing to do."""
    libpq = connection.pgconn
    return libpq.transaction_status == _IDLE and not libpq.pipeline_status


def can_roll_back_directly(connection: Any, *, is_snapshot: bool) -> bool:
    """Whether `execute_directly` may send the ROLLBACK. psycopg's own would deallocate all prepared statements.

    A failed snapshot is left to psycopg, because an outdated statement may be the cause. A batch that fails before
    `apply` has usually lost its claim to another instance.
    """
    libpq = connection.pgconn
    status = libpq.transaction_status
    is_open = status == _IN_TRANSACTION or (status == _IN_FAILED_TRANSACTION and not is_snapshot)
    return is_open and not libpq.pipeline_status


def end_snapshot(connection: Any) -> bool:
    """Sends the COMMIT of a read-only transaction, on whose reply nothing depends. Returns false if it sends nothing.

    Call `discard_reply` before the connection is used again.
    """
    libpq = connection.pgconn
    if "gevent" in sys.modules or libpq.transaction_status != _IN_TRANSACTION or libpq.pipeline_status:
        return False
    libpq.send_query(b"COMMIT")
    return True


def discard_reply(connection: Any) -> None:
    """Reads the reply to `end_snapshot`, which has usually arrived long ago."""
    libpq = connection.pgconn
    libpq.consume_input()
    while not libpq.is_busy():
        if libpq.get_result() is None:
            return
    _receive(connection)


def _receive(connection: Any) -> Any:
    """Waits for the results of the query that was sent, as psycopg's cursors do."""
    return connection.wait(sys.modules["psycopg.generators"].execute(connection.pgconn))


def _error_of(result: Any, connection: Any) -> Exception:
    import psycopg

    error = psycopg.errors.error_from_result(result, connection.info.encoding)
    # Only errors of the connection have no code.
    return error if error.sqlstate else psycopg.OperationalError(str(error))
