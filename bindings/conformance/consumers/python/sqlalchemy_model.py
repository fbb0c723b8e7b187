"""The mapping that both SQLAlchemy consumers use."""

from sqlalchemy import Select, String, func, select
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

import waltz


class Base(DeclarativeBase):
    pass


class Applied(Base):
    __tablename__ = "applied"

    id: Mapped[int] = mapped_column(primary_key=True)
    partition_id: Mapped[int]
    transaction_id: Mapped[int]
    note: Mapped[str | None] = mapped_column(String(40))


def row_of(transaction: waltz.Transaction, note: str | None) -> Applied:
    return Applied(partition_id=transaction.partition, transaction_id=transaction.id, note=note)


def count_of(partition: int) -> Select[int]:
    return select(func.count()).where(Applied.partition_id == partition)


def url_with_driver(url: str, drivers: dict[str, str]) -> str:
    scheme, rest = url.split("://")
    # An absolute path follows a third slash.
    return f"{scheme}+{drivers[scheme]}://{'/' if scheme == 'sqlite' else ''}{rest}"
