"""The tables. Only the `apply` functions write to them."""

import os
from datetime import datetime

from sqlalchemy import BigInteger, DateTime, NullPool, create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

engine = create_async_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)
# The log can't rebuild the customers' keys, so they have a database of their own.
key_engine = create_engine(os.environ["KEYS_URL"], pool_pre_ping=True)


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
    # The key comes from the event. A generated id would differ in a database that is rebuilt from the log.
    __mapper_args__ = {"primary_key": ["reference", "event"]}  # noqa: RUF012

    transaction_id: Mapped[int] = mapped_column(BigInteger)
    event: Mapped[str]
    reference: Mapped[str] = mapped_column(index=True)
    currency: Mapped[str]
    key: Mapped[str]
    payer: Mapped[str | None]
    payee: Mapped[str]
    cents: Mapped[int] = mapped_column(BigInteger)


class Customer(Base):
    __tablename__ = "customers"

    id: Mapped[str] = mapped_column(primary_key=True)
    # An erased customer keeps the row, without an address.
    email: Mapped[str | None] = mapped_column(index=True)
    registered_at: Mapped[datetime] = mapped_column(DateTime(timezone=True))


def create_tables() -> None:
    url = engine.url.set(drivername="sqlite") if engine.name == "sqlite" else engine.url
    Base.metadata.create_all(create_engine(url, poolclass=NullPool))
