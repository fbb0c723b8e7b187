"""The one connection to Waltz, with the entities and the read model of the orders page.

Run this module to create the tables.
"""

import os
from datetime import datetime
from decimal import Decimal

from sqlalchemy import DateTime, Numeric, create_engine, update
from sqlalchemy.orm import DeclarativeBase, Mapped, MappedAsDataclass, Session, mapped_column

import waltz
from waltz.sqlalchemy import Database, Service, marks_table

from .entities import STATUS, Confirmed, Listing, Order, OrderChange, Placed, Wallet


class Base(MappedAsDataclass, DeclarativeBase):
    pass


class OrderRow(Base):
    __tablename__ = "orders"

    id: Mapped[str] = mapped_column(primary_key=True)
    buyer: Mapped[str] = mapped_column(index=True)
    item: Mapped[str]
    units: Mapped[int]
    total: Mapped[Decimal] = mapped_column(Numeric(20, 2))
    placed_at: Mapped[datetime] = mapped_column(DateTime(timezone=True))
    status: Mapped[str] = mapped_column(default=STATUS[Placed])
    address: Mapped[str | None] = mapped_column(default=None)


def update_row(id: str, change: OrderChange, origin: waltz.ChangeOrigin, session: Session) -> None:
    if isinstance(change, Placed):
        session.add(OrderRow(id, change.buyer, change.item, change.units, change.prepaid + change.due, origin.time))
        return
    row = session.get_one(OrderRow, id)
    row.status = STATUS[type(change)]
    # In a rebuild, the address of an erased buyer is `None` already.
    if isinstance(change, Confirmed) and (address := service.vault.decrypt(change.address)):
        row.address = address.decode()


def erase_addresses(buyer: str, session: Session) -> None:
    session.execute(update(OrderRow).filter_by(buyer=buyer).values(address=None))


engine = create_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)
# The log can't rebuild the buyers' keys, so they have a database of their own.
keys = create_engine(os.environ["KEYS_URL"], pool_pre_ping=True)
read_model = waltz.ReadModel(Order, update_row, with_origin=True, erase=erase_addresses)
database = Database(engine, read_model, owned_tables=[OrderRow], marks=marks_table(Base.metadata))
service: Service = Service(database, keys=keys, log="marketplace")


# A checkout changes all three types in one decision, so they share one partition.
def listings() -> waltz.Entities[Listing]:
    return service.entities(Listing, 1, snapshots=True)


def wallets() -> waltz.Entities[Wallet]:
    return service.entities(Wallet, 1, snapshots=True)


def orders() -> waltz.Entities[Order]:
    return service.entities(Order, 1)


def create_tables() -> None:
    with waltz.bypass_log():
        Base.metadata.create_all(engine)


if __name__ == "__main__":
    create_tables()
