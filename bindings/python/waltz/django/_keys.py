"""The vault's key store in a Django database.

The table has no model, so that `flush` never deletes the keys and `dumpdata` never exports them.
"""

from typing import Any

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from .._native import library
from .._sql.keys import PooledKeyStore
from .._sql.pool import Limits, Pool
from ._lease import open_connection

_CONNECTIONS = 4


def key_store(alias: str) -> PooledKeyStore:
    """Its connections are separate from those of requests, snapshots and `apply`, which all may wait for a key."""
    pool = Pool(lambda: open_connection(alias), Limits(_CONNECTIONS, wait=0), has_one_writer=False)
    return PooledKeyStore(lambda: _Borrowed(pool), pool.clear, dialect=connections[alias].vendor)


def create_table(alias: str) -> None:
    with connections[alias].cursor() as cursor:
        cursor.execute(library.ask("key_table"))


class _Borrowed:
    """The driver's connection. Django's cursors would write the keys to the query log."""

    def __init__(self, pool: Pool[BaseDatabaseWrapper]) -> None:
        self._pool = pool
        self._pooled = pool.take(for_snapshot=False)

    def cursor(self) -> Any:
        return self._pooled.connection.connection.cursor()

    def commit(self) -> None:
        self._pooled.connection.connection.commit()

    def rollback(self) -> None:
        self._pooled.connection.connection.rollback()

    def close(self) -> None:
        self._pool.give_back(self._pooled, reusable=True)
