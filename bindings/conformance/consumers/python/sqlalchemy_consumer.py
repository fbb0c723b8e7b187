"""A consumer on `waltz.sqlalchemy.Database`."""

from dataclasses import dataclass
from typing import Any

from protocol import Request, Settings, Submission, read_copy, run_script, serve, wait_at
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session
from sqlalchemy_model import UNPREPARED, add_with_hook, count_of, enforce_foreign_keys, row_of, url_with_driver

import waltz
from waltz.sqlalchemy import Database

DRIVERS = {"postgresql": "psycopg", "mysql": "pymysql", "sqlite": "pysqlite"}


@dataclass
class Actions:
    transaction: waltz.Transaction
    session: Session

    def insert(self, note: str | None) -> None:
        self.session.add(row_of(self.transaction, note))

    def hook(self, name: str) -> None:
        add_with_hook(self.session, self.transaction, name)

    def sql(self, statement: str) -> None:
        self.session.flush()
        self.session.execute(text(statement))

    def savepoints(self) -> None:
        with self.session.begin_nested():
            self.insert("outer")
            inner = self.session.begin_nested()
            self.insert("inner")
            self.session.flush()
            inner.rollback()

    def commit(self) -> None:
        self.session.commit()

    def raw_commit(self) -> None:
        self._raw_connection().commit()

    def raw_rollback(self) -> None:
        self._raw_connection().rollback()

    def _raw_connection(self) -> Any:
        self.session.flush()
        return self.session.connection().connection.dbapi_connection


@dataclass
class Reads:
    session: Session

    def sql(self, statement: str) -> None:
        self.session.execute(text(statement))

    def query(self, query: str) -> int:
        return int(self.session.scalars(text(query)).one())

    def cursor(self, query: str) -> int:
        return int(self.session.scalars(text(query), execution_options={"stream_results": True}).one())

    def copy(self, statement: str) -> int:
        """SQLAlchemy leaves `COPY` to the driver."""
        return read_copy(self.session.connection().connection.cursor(), statement)


def apply(transaction: waltz.Transaction, session: Session) -> None:
    run_script(transaction, Actions(transaction, session))


class Application:
    def __init__(self, settings: Settings) -> None:
        arguments = {} if settings.prepares else UNPREPARED["psycopg"]
        engine = create_engine(url_with_driver(settings.url, DRIVERS), connect_args=arguments)
        enforce_foreign_keys(engine)
        self.database = Database(engine, apply, owned_tables=settings.tables, **settings.of_database())
        self.client = waltz.connect(callbacks=self.database, **settings.of_client())

    def decide(self, request: Request) -> waltz.Decided[int]:
        def count_rows(decision: waltz.Decision) -> int:
            with self.database.snapshot(decision) as session:
                wait_at(request.gate)
                if request.query:
                    session.execute(text(request.query)).all()
                return request.conclude(decision, session.scalars(count_of(request.partition)).one())

        return self.client.submit(request.partition, count_rows)

    def submit(self, submission: Submission) -> waltz.Decided[int]:
        def read(decision: waltz.Decision) -> int:
            with self.database.snapshot(decision) as session:
                return submission.decide(decision, Reads(session))

        return self.client.submit(submission.partition, read, timeout=submission.timeout)

    def close(self) -> None:
        self.client.close()
        self.database.close()


serve(Application)
