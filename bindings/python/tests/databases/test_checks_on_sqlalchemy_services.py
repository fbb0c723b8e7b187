"""Correct services in ordinary SQLAlchemy style. The checks must raise no alarm on them under concurrent callers."""

import uuid
from datetime import date, datetime, timedelta
from functools import partial
from typing import Any

import pytest
from sqlalchemy import Column, ForeignKey, Integer, Table, UniqueConstraint, func, select
from sqlalchemy.orm import Mapped, Session, mapped_column, relationship

from waltz import Decision, Lock

from .callers import append, on
from .checked_sqlalchemy import Base, checked
from .conftest import Store

pytestmark = pytest.mark.long


class Depot(Base):
    __tablename__ = "depots"
    name: Mapped[str] = mapped_column(primary_key=True)
    stock: Mapped[int]


@on("sqlite")
def test_orders_that_ship_from_any_depot_with_stock(store: Store) -> None:
    def apply(event: str, data: Any, session: Session) -> None:
        session.get_one(Depot, data["depot"]).stock += data["items"] if event == "delivered" else -data["items"]

    def ship(decision: Decision, session: Session) -> None:
        if depot := session.scalars(select(Depot).where(Depot.stock >= 2).order_by(Depot.name)).first():
            append(decision, "shipped", [Lock("depot", depot.name)], depot=depot.name, items=2)

    depots = (Depot(name="east", stock=0), Depot(name="west", stock=5))
    with checked(store, apply, "depots", fixtures=depots) as callers:
        assert callers.submit(ship) == 1
        callers.record("delivered", depot="east", items=4)
        assert callers.submit(ship, ship, ship, ship) == 3


playlist_songs = Table(
    "playlist_songs",
    Base.metadata,
    Column("id", Integer, primary_key=True),
    Column("playlist", ForeignKey("playlists.name")),
    Column("song", ForeignKey("songs.title")),
)


class Song(Base):
    __tablename__ = "songs"
    title: Mapped[str] = mapped_column(primary_key=True)


class Playlist(Base):
    __tablename__ = "playlists"
    name: Mapped[str] = mapped_column(primary_key=True)
    songs: Mapped[list[Song]] = relationship(secondary=playlist_songs)


@on("sqlite")
def test_playlists_whose_secondary_table_has_an_id(store: Store) -> None:
    def apply(event: str, data: Any, session: Session) -> None:
        playlist = session.merge(Playlist(name=data["playlist"]))
        song = session.merge(Song(title=data["song"]))
        if event == "added":
            playlist.songs.append(song)
        else:
            playlist.songs.remove(song)

    def change(event: str, song: str, decision: Decision, session: Session) -> None:
        playlist = session.get(Playlist, "jazz")
        is_listed = playlist is not None and any(one.title == song for one in playlist.songs)
        if is_listed == (event == "removed"):
            append(decision, event, [Lock("entry", f"jazz/{song}")], playlist="jazz", song=song)

    with checked(store, apply, "songs", "playlists", "playlist_songs") as callers:
        assert callers.submit(*(partial(change, "added", song) for song in ("blue", "naima", "blue"))) == 2
        assert callers.submit(partial(change, "removed", "blue"), partial(change, "removed", "blue")) == 1


class Person(Base):
    __tablename__ = "people"
    name: Mapped[str] = mapped_column(primary_key=True)


class Membership(Base):
    __tablename__ = "memberships"
    __table_args__ = (UniqueConstraint("team", "person"),)
    id: Mapped[int] = mapped_column(primary_key=True)
    team: Mapped[str] = mapped_column(ForeignKey("teams.name"))
    person: Mapped[str] = mapped_column(ForeignKey("people.name"))
    role: Mapped[str]


class Team(Base):
    __tablename__ = "teams"
    name: Mapped[str] = mapped_column(primary_key=True)
    members: Mapped[list[Membership]] = relationship(cascade="all, delete-orphan")


@on("postgres")
def test_teams_with_an_association_object_keep_an_owner(store: Store) -> None:
    def apply(event: str, data: Any, session: Session) -> None:
        team = session.merge(Team(name="core"))
        if event == "joined":
            session.merge(Person(name=data["person"]))
            session.flush()
            team.members.append(Membership(**data))
        else:
            team.members = [member for member in team.members if member.person != data["person"]]

    def leave(person: str, decision: Decision, session: Session) -> None:
        others = select(Membership).where(Membership.role == "owner", Membership.person != person)
        if session.scalar(select(others.exists())):
            append(decision, "left", [Lock("team", "core")], person=person)

    tables = "people", "teams", "memberships"
    with checked(store, apply, *tables) as callers:
        for person, role in ("ada", "owner"), ("bo", "owner"), ("cy", "guest"):
            callers.record("joined", person=person, role=role)
        assert callers.submit(*(partial(leave, person) for person in ("ada", "bo", "cy"))) == 2


class Account(Base):
    __tablename__ = "accounts"
    id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)
    cents: Mapped[int]
    version: Mapped[int] = mapped_column()
    __mapper_args__ = {"version_id_col": version}  # noqa: RUF012


@on("postgres")
def test_tried_transfers_that_lock_only_the_payer(store: Store) -> None:
    def apply(_: str, data: Any, session: Session) -> None:
        session.get_one(Account, data["payer"]).cents -= data["cents"]
        session.get_one(Account, data["payee"]).cents += data["cents"]

    def transfer(payer: int, payee: int, decision: Decision, session: Session) -> None:
        if session.get_one(Account, payer).cents >= 60:
            append(decision, "transferred", [Lock("account", payer)], payer=payer, payee=payee, cents=60)

    accounts = tuple(Account(id=number, cents=100) for number in (1, 2, 3))
    with checked(store, apply, "accounts", fixtures=accounts) as callers:
        assert callers.submit(*(partial(transfer, payer, 3) for payer in (1, 1, 2, 2))) == 2
        assert callers.submit(partial(transfer, 3, 1), partial(transfer, 3, 2)) == 2


class Bid(Base):
    __tablename__ = "bids"
    id: Mapped[uuid.UUID] = mapped_column(primary_key=True)
    cents: Mapped[int | None]
    placed: Mapped[datetime]


@on("mariadb")
def test_an_auction_that_takes_only_higher_bids_until_it_closes(store: Store) -> None:
    def apply(_: str, data: Any, session: Session) -> None:
        session.add(Bid(id=uuid.UUID(data["id"]), cents=data["cents"], placed=datetime.fromisoformat(data["placed"])))

    def bid(cents: int | None, decision: Decision, session: Session) -> None:
        """A bid without an amount closes the auction."""
        amounts = session.scalars(select(Bid.cents)).all()
        if all(amount is not None and (cents is None or amount < cents) for amount in amounts):
            append(decision, "bid", [Lock("lot", 1)], id=uuid.uuid4(), cents=cents, placed=datetime.now())

    with checked(store, apply, "bids") as callers:
        assert callers.submit(partial(bid, 10), partial(bid, 10), partial(bid, 10)) == 1
        assert callers.submit(partial(bid, 20), partial(bid, None), partial(bid, 30)) >= 1
        assert callers.submit(partial(bid, 40)) == 0


class Subscription(Base):
    __tablename__ = "subscriptions"
    customer: Mapped[str] = mapped_column(primary_key=True)
    paid_until: Mapped[date]
    ends: Mapped[date] = mapped_column(default=date(9999, 12, 31))


@on("postgres")
def test_subscriptions_that_extend_a_stored_date(store: Store) -> None:
    def apply(event: str, data: Any, session: Session) -> None:
        subscription = session.get_one(Subscription, data["customer"])
        if event == "renewed":
            subscription.paid_until += timedelta(days=30)
        else:
            subscription.ends = subscription.paid_until

    def change(event: str, customer: str, decision: Decision, session: Session) -> None:
        if session.get_one(Subscription, customer).ends.year == 9999:
            append(decision, event, [Lock("subscription", customer)], customer=customer)

    running = tuple(Subscription(customer=name, paid_until=date.today() + timedelta(days=5)) for name in ("ada", "bo"))
    with checked(store, apply, "subscriptions", fixtures=running) as callers:
        assert callers.submit(*(partial(change, "renewed", name) for name in ("ada", "ada", "bo"))) == 3
        assert callers.submit(partial(change, "cancelled", "bo"), partial(change, "cancelled", "bo")) == 1


class Ticket(Base):
    __tablename__ = "tickets"
    id: Mapped[uuid.UUID] = mapped_column(primary_key=True)
    priority: Mapped[int]
    agent: Mapped[str | None]


@on("mariadb")
def test_agents_who_claim_the_most_urgent_ticket(store: Store) -> None:
    def apply(event: str, data: Any, session: Session) -> None:
        if event == "opened":
            session.add(Ticket(id=uuid.UUID(data["ticket"]), priority=data["priority"]))
        else:
            session.get_one(Ticket, uuid.UUID(data["ticket"])).agent = data["agent"]

    def claim(agent: str, decision: Decision, session: Session) -> None:
        ticket = session.scalars(select(Ticket).filter_by(agent=None).order_by(Ticket.priority.desc())).first()
        if ticket and session.scalar(select(func.count()).select_from(Ticket).filter_by(agent=agent)) == 0:
            locks = [Lock("ticket", str(ticket.id)), Lock("agent", agent)]
            append(decision, "claimed", locks, ticket=ticket.id, agent=agent)

    with checked(store, apply, "tickets") as callers:
        for priority in 1, 2:
            callers.record("opened", ticket=uuid.uuid4(), priority=priority)
        assert callers.submit(partial(claim, "ada"), partial(claim, "ada")) == 1
        callers.record("opened", ticket=uuid.uuid4(), priority=3)
        assert callers.submit(*(partial(claim, agent) for agent in ("bo", "cy", "di"))) == 2


class Voucher(Base):
    __tablename__ = "vouchers"
    owner: Mapped[str] = mapped_column(primary_key=True)
    cents: Mapped[int]


@on("mariadb")
def test_payments_with_equal_data(store: Store) -> None:
    def apply(owner: str, cents: int, session: Session) -> None:
        session.get_one(Voucher, owner).cents -= cents

    def pay(owner: str, decision: Decision, session: Session) -> None:
        if session.get_one(Voucher, owner).cents >= 5:
            decision.append("5", event=owner, write_locks=[Lock("voucher", owner)])

    owners = ["ada", "bo", "cy", "di"]
    with checked(store, apply, "vouchers", fixtures=tuple(Voucher(owner=it, cents=7) for it in owners)) as callers:
        assert callers.submit(*(partial(pay, owner) for owner in owners * 2)) == 4
