"""Correct services in ordinary Django style. The checks must raise no alarm on them under concurrent callers."""

import contextlib
import uuid
from datetime import date, timedelta
from decimal import Decimal
from functools import partial
from typing import Any

import pytest
from django.db import connection, models
from django.db.models import F, Max
from django.test import override_settings
from django.utils import timezone

import waltz
import waltz.django
from waltz import Decision, Lock
from waltz.django.testing import empty_log

from .callers import append, on
from .checked_django import Model, checked, record, submit
from .conftest import Store
from .layers import configure_django, owning_in_django

pytestmark = pytest.mark.long


class Purse(Model):
    owner = models.CharField(primary_key=True, max_length=20)
    cents = models.IntegerField()


@on("sqlite")
def test_payments_with_equal_data(store: Store) -> None:
    def apply(transaction: waltz.Transaction) -> None:
        Purse.objects.filter(owner=transaction.labels["owner"]).update(cents=F("cents") - int(transaction.data))

    def pay(owner: str, decision: Decision) -> None:
        if Purse.objects.get(owner=owner).cents >= 5:
            decision.append("5", event="paid", labels={"owner": owner}, write_locks=[Lock("purse", owner)])

    owners = ["ada", "bo", "cy", "di"]
    configure_django(store)
    with connection.schema_editor() as editor:
        editor.create_model(Purse)
    Purse.objects.bulk_create(Purse(owner=owner, cents=7) for owner in owners)
    setting = override_settings(WALTZ={"APPLY": {"paid": apply}})
    with contextlib.closing(connection), owning_in_django("services_purse"), setting, empty_log():
        assert submit(*(partial(pay, owner) for owner in owners * 2)) == 4


class Topic(Model):
    name = models.SlugField(primary_key=True)


class Article(Model):
    slug = models.SlugField(primary_key=True)
    topics = models.ManyToManyField(Topic)
    related = models.ManyToManyField("self")


@on("postgres")
def test_a_blog_with_many_to_many_fields(store: Store) -> None:
    def apply(event: str, data: Any) -> None:
        find = Article.objects.create if event == "published" else Article.objects.get
        article = find(slug=data["slug"])
        if event == "related":
            article.related.add(data["other"])
            return
        topics = [Topic.objects.get_or_create(name=name)[0] for name in data["topics"]]
        if event == "published":
            article.topics.add(*topics)
        else:
            article.topics.set(topics)

    def publish(slug: str, decision: Decision) -> None:
        if not Article.objects.filter(slug=slug).exists():
            append(decision, "published", [Lock("article", slug)], slug=slug, topics=["logs", slug])

    with checked(store, apply, Topic, Article):
        assert submit(*(partial(publish, slug) for slug in ("raft", "paxos", "raft"))) == 2
        record("retagged", slug="raft", topics=["logs", "consensus"])
        record("related", slug="raft", other="paxos")
        assert Article.objects.filter(topics="logs").count() == 2


class Copy(Model):
    id = models.IntegerField(primary_key=True)


class Loan(Model):
    id = models.UUIDField(primary_key=True)
    copy = models.ForeignKey(Copy, models.PROTECT)
    member = models.IntegerField()
    due = models.DateField()
    is_open = models.BooleanField(default=True)


@on("sqlite")
@pytest.mark.parametrize("locked", ["copy", "title"])
def test_a_library_that_lends_any_free_copy(store: Store, locked: str) -> None:
    def apply(event: str, data: Any) -> None:
        if event == "bought":
            Copy.objects.create(id=data["copy"])
        elif event == "lent":
            Loan.objects.create(id=data["loan"], copy_id=data["copy"], member=data["member"], due=data["due"])
        else:
            Loan.objects.filter(id=data["loan"]).update(is_open=False)

    def lend(member: int, decision: Decision) -> None:
        open_loans = Loan.objects.filter(is_open=True)
        copy = Copy.objects.exclude(id__in=open_loans.values("copy")).order_by("id").first()
        if copy and not open_loans.filter(member=member).exists():
            locks = [Lock(locked, copy.id if locked == "copy" else 1), Lock("member", member)]
            due = date.today() + timedelta(days=14)
            append(decision, "lent", locks, loan=uuid.uuid4(), copy=copy.id, member=member, due=due)

    def take_back(copy: int, decision: Decision) -> None:
        if loan := Loan.objects.filter(copy=copy, is_open=True).first():
            append(decision, "returned", [Lock("loan", str(loan.id))], loan=loan.id)

    with checked(store, apply, Copy, Loan):
        for copy in 4, 2, 3, 1:
            record("bought", copy=copy)
        assert submit(partial(lend, 1), partial(lend, 2)) == 2
        assert submit(partial(take_back, 1), partial(lend, 3), partial(lend, 4)) == 3
        assert submit(partial(lend, 5), partial(lend, 6)) == 1


class Student(Model):
    name = models.CharField(primary_key=True, max_length=20)


class Course(Model):
    code = models.CharField(primary_key=True, max_length=20)
    seats = models.IntegerField()
    students = models.ManyToManyField(Student, through="Enrollment")


class Enrollment(Model):
    course = models.ForeignKey(Course, models.CASCADE)
    student = models.ForeignKey(Student, models.CASCADE)
    since = models.DateTimeField()

    class Meta(Model.Meta):
        unique_together = (("course", "student"),)


@on("mariadb")
def test_enrollments_with_a_through_model(store: Store) -> None:
    def apply(event: str, data: Any) -> None:
        if event == "offered":
            Course.objects.create(**data)
            return
        student, _ = Student.objects.get_or_create(name=data["student"])
        Course.objects.get(code=data["course"]).students.add(student, through_defaults={"since": data["since"]})

    def enroll(student: str, decision: Decision) -> None:
        course = Course.objects.get(code="db")
        if course.students.count() < course.seats and not course.students.filter(name=student).exists():
            append(decision, "enrolled", [Lock("course", "db")], course="db", student=student, since=timezone.now())

    with checked(store, apply, Student, Course, Enrollment):
        record("offered", code="db", seats=2)
        assert submit(*(partial(enroll, student) for student in ("ada", "bo", "cy", "ada"))) == 2


class Stay(Model):
    id = models.UUIDField(primary_key=True)
    room = models.IntegerField()
    arrival = models.DateField()
    departure = models.DateField()


@on("postgres")
def test_bookings_that_must_not_overlap(store: Store) -> None:
    def apply(_: str, data: Any) -> None:
        arrival = date.fromisoformat(data["arrival"])
        departure = arrival + timedelta(days=data["nights"])
        Stay.objects.create(id=data["id"], room=data["room"], arrival=arrival, departure=departure)

    def book(room: int, in_days: int, decision: Decision) -> None:
        arrival = date.today() + timedelta(days=in_days)
        others = Stay.objects.filter(room=room, arrival__lt=arrival + timedelta(days=3), departure__gt=arrival)
        if not others.exists():
            append(decision, "booked", [Lock("room", room)], id=uuid.uuid4(), room=room, arrival=arrival, nights=3)

    with checked(store, apply, Stay):
        assert submit(partial(book, 1, 10), partial(book, 1, 11), partial(book, 2, 10), partial(book, 1, 1500)) == 3


class Bill(Model):
    number = models.IntegerField(primary_key=True)
    total = models.DecimalField(max_digits=9, decimal_places=2)
    due = models.DateField()


class BillLine(Model):
    id = models.CharField(primary_key=True, max_length=20)
    bill = models.ForeignKey(Bill, models.CASCADE)
    price = models.DecimalField(max_digits=9, decimal_places=2)


@on("mariadb")
def test_invoices_with_consecutive_numbers(store: Store) -> None:
    def apply(_: str, data: Any) -> None:
        prices = [Decimal(price) for price in data["prices"]]
        due = date.fromtimestamp(data["issued"]) + timedelta(days=30)
        bill = Bill.objects.create(number=data["number"], total=sum(prices), due=due)
        lines = (BillLine(id=f"{bill.number}/{at}", bill=bill, price=price) for at, price in enumerate(prices))
        BillLine.objects.bulk_create(lines)

    def issue(decision: Decision) -> None:
        number = Bill.objects.aggregate(last=Max("number", default=0))["last"] + 1
        issued = timezone.now().timestamp()
        append(decision, "issued", [Lock("bill", number)], number=number, prices=["9.90", "0.10"], issued=issued)

    with checked(store, apply, Bill, BillLine):
        assert submit(issue, issue, issue, issue) == 4


class Profile(Model):
    id = models.IntegerField(primary_key=True)
    handle = models.CharField(unique=True, max_length=20)
    preferences = models.JSONField(default=dict)


@on("postgres")
def test_unique_handles_that_can_change(store: Store) -> None:
    def apply(_: str, data: Any) -> None:
        defaults = {"handle": data["handle"], "preferences": {"greeting": data["handle"]}}
        Profile.objects.update_or_create(id=data["id"], defaults=defaults)

    def claim(profile: int, handle: str, decision: Decision) -> None:
        if not Profile.objects.filter(handle__iexact=handle).exists():
            append(decision, "named", [Lock("handle", handle.lower())], id=profile, handle=handle)

    with checked(store, apply, Profile):
        assert submit(partial(claim, 1, "Ada"), partial(claim, 2, "ada"), partial(claim, 3, "bo")) == 2
        assert submit(partial(claim, 3, "cy"), partial(claim, 4, "cy")) == 1


class Prize(Model):
    code = models.CharField(primary_key=True, max_length=20)
    winner = models.CharField(max_length=20, null=True)


@on("sqlite")
def test_a_raffle_that_draws_a_random_prize(store: Store) -> None:
    def apply(_: str, data: Any) -> None:
        Prize(**data).save()

    def draw(winner: str, decision: Decision) -> None:
        if prize := Prize.objects.filter(winner=None).order_by("?").first():
            append(decision, "won", [Lock("prize", prize.code)], code=prize.code, winner=winner)

    with checked(store, apply, Prize):
        for code in "bike", "book", "cake":
            record("donated", code=code)
        assert submit(*(partial(draw, winner) for winner in ("ada", "bo", "cy", "di"))) == 3


class Pass(Model):
    holder = models.CharField(primary_key=True, max_length=20)
    valid_until = models.DateField()


def test_season_passes_with_a_constant_date_only_cause_a_warning(
    sqlite: Store, caplog: pytest.LogCaptureFixture
) -> None:
    end_of_season = date.today() + timedelta(days=130)

    def apply(_: str, data: Any) -> None:
        Pass.objects.create(holder=data["holder"], valid_until=end_of_season)

    def sell(holder: str, decision: Decision) -> None:
        if not Pass.objects.filter(holder=holder).exists():
            append(decision, "sold", [Lock("pass", holder)], holder=holder)

    with checked(sqlite, apply, Pass):
        assert submit(*(partial(sell, holder) for holder in ("ada", "bo", "ada"))) == 2
    assert "services_pass.valid_until has a date that does not come from the log" in caplog.text


class Recipe(Model):
    name = models.SlugField(primary_key=True)


class Bookmark(Model):
    recipe = models.ForeignKey(Recipe, models.CASCADE)


class BookmarkNote(Model):
    bookmark = models.ForeignKey(Bookmark, models.CASCADE)


@on("postgres")
def test_a_deletion_that_cascades_to_tables_outside_the_log(store: Store) -> None:
    def apply(event: str, data: Any) -> None:
        if event == "shared":
            Recipe.objects.create(**data)
        else:
            Recipe.objects.get(**data).delete()

    def withdraw(name: str, decision: Decision) -> None:
        if Recipe.objects.filter(name=name).exists():
            append(decision, "withdrawn", [Lock("recipe", name)], name=name)

    with checked(store, apply, Recipe, others=[Bookmark, BookmarkNote]):
        for name in "soup", "stew":
            record("shared", name=name)
            BookmarkNote.objects.create(bookmark=Bookmark.objects.create(recipe_id=name))
        assert submit(partial(withdraw, "soup"), partial(withdraw, "soup")) == 1
