"""Mistakes in ordinary SQLAlchemy style, which the checks must find."""

from datetime import date, datetime, timedelta
from functools import partial
from typing import Any

import pytest
from sqlalchemy import func, select
from sqlalchemy.orm import Mapped, Session, mapped_column

from waltz import Decision, Lock

from .callers import append, found, on
from .checked_sqlalchemy import Base, checked
from .conftest import Store


class Offer(Base):
    __tablename__ = "offers"
    weeks: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)
    expires: Mapped[date]


@on("mariadb")
@pytest.mark.long
def test_an_expiry_date_from_today(store: Store) -> None:
    def apply(_: str, data: Any, session: Session) -> None:
        session.add(Offer(weeks=data["weeks"], expires=date.today() + timedelta(weeks=data["weeks"])))

    with found("column expires.*from today's date"), checked(store, apply, "offers") as callers:
        # One of the two dates is neither the first nor the last of a month.
        callers.record("offered", weeks=2)
        callers.record("offered", weeks=3)


class Blocked(Base):
    __tablename__ = "blocked"
    name: Mapped[str] = mapped_column(primary_key=True)


class Guest(Base):
    __tablename__ = "guests"
    name: Mapped[str] = mapped_column(primary_key=True)


@on("postgres")
def test_a_lookup_in_a_table_that_the_log_does_not_own_and_the_test_leaves_empty(store: Store) -> None:
    def apply(_: str, data: Any, session: Session) -> None:
        if session.get(Blocked, data["name"]) is None:
            session.add(Guest(**data))

    service = checked(store, apply, "blocked", "guests", owned_tables=[Guest])
    with found("depends on the table blocked.*a statement reads it"), service as callers:
        callers.record("invited", name="ada")


class Comment(Base):
    __tablename__ = "comments"
    text: Mapped[str] = mapped_column(primary_key=True)
    posted: Mapped[datetime] = mapped_column(server_default=func.now())


@on("postgres")
@pytest.mark.long
def test_a_time_from_a_server_default(store: Store) -> None:
    service = checked(store, lambda _, data, session: session.add(Comment(**data)), "comments")
    with found("column posted.*reads the clock"), service as callers:
        callers.record("posted", text="hello")


class Seat(Base):
    __tablename__ = "seats"
    name: Mapped[str] = mapped_column(primary_key=True)


@on("sqlite")
def test_a_read_lock_on_what_the_decision_changes(store: Store) -> None:
    def reserve(decision: Decision, session: Session) -> None:
        if session.get(Seat, "a1") is None:
            decision.append('{"name": "a1"}', event="reserved", read_locks=[Lock("seat", "a1")])

    service = checked(store, lambda _, data, session: session.add(Seat(**data)), "seats")
    with found("wrong kind"), service as callers:
        callers.submit(reserve)


class Doctor(Base):
    __tablename__ = "doctors"
    name: Mapped[str] = mapped_column(primary_key=True)
    is_on_call: Mapped[bool] = mapped_column(default=True)


@on("sqlite")
@pytest.mark.long
def test_write_skew_with_a_lock_on_the_own_row(store: Store) -> None:
    def apply(_: str, data: Any, session: Session) -> None:
        session.get_one(Doctor, data["name"]).is_on_call = False

    def leave(name: str, decision: Decision, session: Session) -> None:
        if session.scalar(select(func.count()).where(Doctor.is_on_call, Doctor.name != name)):
            append(decision, "left", [Lock("doctor", name)], name=name)

    service = checked(store, apply, "doctors", fixtures=(Doctor(name="ada"), Doctor(name="bo")))
    with found("lock is missing"), service as callers:
        for name in "ada", "bo":
            callers.submit(partial(leave, name))


class Meeting(Base):
    __tablename__ = "meetings"
    begins: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)
    ends: Mapped[int]


@on("sqlite")
@pytest.mark.long
def test_overlapping_intervals_with_a_lock_on_their_start(store: Store) -> None:
    def book(begins: int, ends: int, decision: Decision, session: Session) -> None:
        if not session.scalars(select(Meeting).where(Meeting.begins < ends, Meeting.ends > begins)).first():
            append(decision, "booked", [Lock("hour", begins)], begins=begins, ends=ends)

    service = checked(store, lambda _, data, session: session.add(Meeting(**data)), "meetings")
    with found("wrong key"), service as callers:
        callers.submit(partial(book, 9, 11))
        callers.submit(partial(book, 10, 12))


class Parcel(Base):
    __tablename__ = "parcels"
    code: Mapped[str] = mapped_column(primary_key=True)
    number: Mapped[int]


@on("sqlite")
@pytest.mark.long
def test_a_running_number_across_partitions(store: Store) -> None:
    def apply(_: str, data: Any, session: Session) -> None:
        session.add(Parcel(code=data["code"], number=session.scalars(select(func.count(Parcel.code))).one() + 1))

    with found("column number.*another partition"), checked(store, apply, "parcels") as callers:
        callers.record("sent", partition=0, code="a")
        callers.record("sent", partition=1, code="b")


class Shelf(Base):
    __tablename__ = "shelves"
    item: Mapped[str] = mapped_column(primary_key=True)
    stock: Mapped[int]


@on("sqlite")
@pytest.mark.long
def test_an_absolute_stock_level_against_a_delivery_without_a_lock(store: Store) -> None:
    def apply(event: str, data: Any, session: Session) -> None:
        shelf = session.get_one(Shelf, data["item"])
        shelf.stock = data["left"] if event == "picked" else shelf.stock + data["count"]

    def pick(decision: Decision, session: Session) -> None:
        append(decision, "picked", [Lock("item", "tea")], item="tea", left=session.get_one(Shelf, "tea").stock - 1)

    service = checked(store, apply, "shelves", fixtures=(Shelf(item="tea", stock=3),))
    with found("lock is missing"), service as callers:
        callers.submit(pick)
        callers.record("delivered", item="tea", count=10)
