"""The SQLAlchemy service that `docs/python-frameworks.md` shows."""

from pathlib import Path

from sqlalchemy import create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

import waltz
from waltz.sqlalchemy import Database, Service, marks_table
from waltz.testing import TestCluster


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"

    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]


def test_the_service_does_not_overdraw_the_account(cluster: TestCluster, tmp_path: Path) -> None:
    engine = create_engine(f"sqlite:///{tmp_path}/rows")

    def apply_paid(transaction: waltz.Transaction, session: Session) -> None:
        session.get_one(Account, 7).balance -= int(transaction.data)

    def withdraw(decision: waltz.Decision, session: Session) -> None:
        if session.get_one(Account, 7).balance >= 5:
            decision.append("5", event="paid", write_locks=[waltz.Lock("account", 7)])

    database = Database(engine, {"paid": apply_paid}, owned_tables=[Account], marks=marks_table(Base.metadata))
    service = Service(database)

    Base.metadata.create_all(engine)
    with Session(engine) as session, waltz.bypass_log(), session.begin():
        session.connection().exec_driver_sql("PRAGMA journal_mode = WAL")
        session.add(Account(id=7, balance=8))
    service.settings = {"server": cluster}
    with service:
        assert [service.submit(0, withdraw).id for _ in range(2)] == [0, None]
    engine.dispose()
