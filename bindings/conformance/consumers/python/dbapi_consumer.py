"""A consumer on `waltz.Database`. Its argument names the DB-API module."""

import importlib
import sys
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from protocol import ENFORCE_FOREIGN_KEYS, Request, Settings, Submission, id_of, read_copy, run_script, serve, wait_at

import waltz

MODULE = importlib.import_module(sys.argv[1])
PARAMETER = "?" if MODULE.paramstyle == "qmark" else "%s"


def connect(url: str, prepares: bool) -> Any:
    parts = urlsplit(url)
    if parts.scheme == "sqlite":
        connection = MODULE.connect(parts.path)
        connection.execute(ENFORCE_FOREIGN_KEYS)
        return connection
    if parts.scheme == "mysql":
        return MODULE.connect(host=parts.hostname, port=parts.port, user=parts.username, database=parts.path[1:])
    if MODULE.__name__ == "psycopg" and not prepares:
        return MODULE.connect(url, prepare_threshold=None)
    return MODULE.connect(url)


@dataclass
class Actions:
    transaction: waltz.Transaction
    rows: waltz.Statements

    def insert(self, note: str | None) -> None:
        values = ", ".join([PARAMETER] * 3)
        self.rows.execute(
            f"INSERT INTO applied (partition_id, transaction_id, note) VALUES ({values})",
            (self.transaction.partition, id_of(self.transaction), note),
        )

    def sql(self, statement: str) -> None:
        self.rows.execute(statement)

    def savepoints(self) -> None:
        self.sql("SAVEPOINT one")
        self.insert("outer")
        self.sql("SAVEPOINT two")
        self.insert("inner")
        self.sql("ROLLBACK TO SAVEPOINT two")
        self.sql("RELEASE SAVEPOINT one")

    def commit(self) -> None:
        self.rows.execute("SELECT 1").connection.commit()

    def raw_commit(self) -> None:
        self._raw_connection().commit()

    def raw_rollback(self) -> None:
        self._raw_connection().rollback()

    def _raw_connection(self) -> Any:
        """Everything public is guarded, so this uses a private attribute."""
        return self.rows.execute("SELECT 1")._target.connection


@dataclass
class Reads:
    rows: waltz.Statements

    def sql(self, statement: str) -> None:
        self.rows.execute(statement)

    def query(self, query: str) -> int:
        return int(self.rows.execute(query).fetchone()[0])

    def cursor(self, query: str) -> int:
        if MODULE.__name__ == "sqlite3":
            return int(next(self._connection().cursor().execute(query))[0])
        kind = MODULE.cursors.SSCursor if MODULE.__name__ == "pymysql" else "streamed"
        with self._connection().cursor(kind) as cursor:
            cursor.execute(query)
            return int(next(iter(cursor))[0])

    def copy(self, statement: str) -> int:
        return read_copy(self._connection().cursor(), statement)

    def call(self, function: str) -> int:
        cursor = self._connection().cursor()
        cursor.callproc(function)
        return int(cursor.fetchone()[0])

    def _connection(self) -> Any:
        return self.rows.execute("SELECT 1").connection


class Application:
    def __init__(self, settings: Settings) -> None:
        self.database = waltz.Database(
            lambda: connect(settings.url, settings.prepares),
            lambda transaction, rows: run_script(transaction, Actions(transaction, rows)),
            **settings.of_database(),
        )
        self.client = waltz.connect(callbacks=self.database, **settings.of_client())

    def decide(self, request: Request) -> waltz.Decided[int]:
        def count_rows(decision: waltz.Decision) -> int:
            with self.database.snapshot(decision) as rows:
                wait_at(request.gate)
                if request.query:
                    rows.execute(request.query).fetchall()
                counted = rows.execute(f"SELECT COUNT(*) FROM applied WHERE partition_id = {request.partition}")
                return request.conclude(decision, counted.fetchone()[0])

        return self.client.submit(request.partition, count_rows)

    def submit(self, submission: Submission) -> waltz.Decided[int]:
        def read(decision: waltz.Decision) -> int:
            with self.database.snapshot(decision) as rows:
                return submission.decide(decision, Reads(rows))

        return self.client.submit(submission.partition, read, timeout=submission.timeout)

    def close(self) -> None:
        self.client.close()
        self.database.close()


serve(Application)
