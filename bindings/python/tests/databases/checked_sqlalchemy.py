"""Runs a small SQLAlchemy service with the checks."""

import contextlib
import json
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from sqlalchemy import String, create_engine
from sqlalchemy.orm import DeclarativeBase, Session

import waltz
import waltz.sqlalchemy
from waltz import Decision
from waltz.testing import TestCluster

from .callers import append, at_once
from .conftest import Store

URLS = {"postgres": "postgresql+psycopg://", "mariadb": "mysql+pymysql://"}


class Base(DeclarativeBase):
    type_annotation_map = {str: String(40)}  # noqa: RUF012


class Callers:
    def __init__(self, service: waltz.sqlalchemy.Service) -> None:
        self._service = service

    def submit(self, *decisions: Callable[[Decision, Session], None]) -> int:
        return at_once(partial(self._service.submit, 0), decisions)

    def record(self, event: str, partition: int = 0, **fields: Any) -> None:
        """Appends an event that depends on nothing, and can spoil no decision."""
        self._service.submit(partition, lambda decision, _: append(decision, event, **fields))


@contextlib.contextmanager
def checked(
    store: Store,
    apply: Callable[[str, Any, Session], None],
    *tables: str,
    fixtures: tuple[Base, ...] = (),
    **options: Any,
) -> Iterator[Callers]:
    """Runs a service whose `apply` gets each event with its parsed data, and then the checks."""
    if store.kind == "sqlite":
        engine = create_engine(f"sqlite:///{store.name}")
    else:
        engine = create_engine(URLS[store.kind], creator=store.connect)
    Base.metadata.create_all(engine, [Base.metadata.tables[name] for name in tables])
    with Session(engine) as session, session.begin():
        session.add_all(fixtures)
    options = {"events": ["*"], "owned_tables": tables} | options
    database = waltz.sqlalchemy.Database(
        engine, lambda transaction, session: apply(transaction.event, json.loads(transaction.data), session), **options
    )
    try:
        with TestCluster(2) as cluster, waltz.sqlalchemy.Service(database, server=cluster, checks=True) as service:
            yield Callers(service)
    finally:
        engine.dispose()
