"""The tables. Only `ledger.apply` writes to them."""

import os

from sqlalchemy import BigInteger, Index, NullPool, create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

engine = create_async_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)


class Base(DeclarativeBase):
    pass


class Account(Base):
    """A balance, and the last transaction that changed it."""

    __tablename__ = "accounts"

    currency: Mapped[str] = mapped_column(primary_key=True)
    owner: Mapped[str] = mapped_column(primary_key=True)
    cents: Mapped[int] = mapped_column(BigInteger)
    transaction_id: Mapped[int] = mapped_column(BigInteger)


class Payment(Base):
    """The journal. No unique constraint protects it: a transaction that was applied twice would have two rows."""

    __tablename__ = "payments"
    __table_args__ = (Index("payments_by_key", "currency", "key"),)

    id: Mapped[int] = mapped_column(BigInteger, primary_key=True)
    transaction_id: Mapped[int] = mapped_column(BigInteger)
    currency: Mapped[str]
    key: Mapped[str]
    payer: Mapped[str | None]
    payee: Mapped[str]
    cents: Mapped[int] = mapped_column(BigInteger)


def create_tables() -> None:
    Base.metadata.create_all(create_engine(engine.url, poolclass=NullPool))
