"""Applies the log to a database through SQLAlchemy sessions. Needs the package `sqlalchemy[asyncio]`, 2.0 or later.

    def apply(transaction: waltz.Transaction, session: Session) -> None:
        session.add(Entry(id=transaction.id, text=transaction.data.decode()))

    database = waltz.sqlalchemy.Database(engine, {"written": apply}, owned_tables=[Entry])
    with waltz.connect(callbacks=database) as client:
        ...

`AsyncDatabase` does the same for asyncio, and `marks_table` declares the marks table for Alembic. `Service` and
`AsyncService` run a client, workers and a vault during an application's lifespan.
"""

from ._async import AsyncDatabase
from ._service import AsyncService, Service
from ._sync import Database
from ._table import marks_table

__all__ = ["AsyncDatabase", "AsyncService", "Database", "Service", "marks_table"]
