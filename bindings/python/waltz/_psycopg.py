"""Executes the state machine's statements on a connection of psycopg 3, without a cursor.

A cursor costs more processor time than these statements do, and psycopg would send BEGIN in a round trip of its own.
"""

import sys
from collections.abc import Sequence
from typing import Any

# From libpq.
_IDLE, _IN_TRANSACTION = 0, 2
_COMMAND_OK, _TUPLES_OK = 1, 2


def execute_directly(connection: Any, sql: str, *, in_transaction: bool) -> tuple[int, Sequence[Any] | None]:
    """Implements `Lease.execute`. `sql` may have several statements, of which the last one gives the result."""
    if "gevent" in sys.modules:
        # libpq would block all greenlets.
        result = _on_cursor(connection, sql, in_transaction)
    else:
        libpq = connection.pgconn
        if in_transaction and libpq.transaction_status == _IDLE:
            sql = sql.replace("SET", "BEGIN", 1) if sql.startswith("SET TRANSACTION") else f"BEGIN; {sql}"
        result = libpq.exec_(sql.encode("ascii" if sql.isascii() else connection.info.encoding))
    if result.status == _COMMAND_OK:
        return result.command_tuples or 0, None
    if result.status != _TUPLES_OK:
        raise _error_of(result, connection)
    count = result.ntuples
    return count, [result.get_value(0, column) for column in range(result.nfields)] if count else None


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
    # Unlike `get_result`, this waits without the GIL. It discards earlier replies first.
    libpq.exec_(b"")


def _on_cursor(connection: Any, sql: str, in_transaction: bool) -> Any:
    cursor = connection.cursor()
    try:
        cursor.execute(sql, prepare=False)
        while cursor.nextset():
            pass
    finally:
        if not in_transaction and not connection.closed:
            connection.commit()
    return cursor.pgresult


def _error_of(result: Any, connection: Any) -> Exception:
    import psycopg

    error = psycopg.errors.error_from_result(result, connection.info.encoding)
    # Only errors of the connection have no code.
    return error if error.sqlstate else psycopg.OperationalError(str(error))
