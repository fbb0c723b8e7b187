"""Mistakes in ordinary Django style, which the checks must find."""

import uuid
from datetime import date, timedelta
from functools import partial
from typing import Any

import pytest
from django.db import models
from django.db.models import F
from django.utils import timezone

from waltz import Decision, Lock

from .callers import append, found, on
from .checked_django import Model, checked, record, submit
from .conftest import Store


class Rental(Model):
    id = models.IntegerField(primary_key=True)
    due = models.DateField()


@on("postgres")
@pytest.mark.long
def test_a_due_date_from_today(store: Store) -> None:
    def apply(_: str, data: Any) -> None:
        Rental.objects.create(id=data["weeks"], due=date.today() + timedelta(weeks=data["weeks"]))

    with found("column due.*from today's date"), checked(store, apply, Rental):
        # One of the two dates is neither the first nor the last of a month.
        record("rented", weeks=2)
        record("rented", weeks=3)


class Tariff(Model):
    cents = models.IntegerField()


class Ride(Model):
    id = models.IntegerField(primary_key=True)
    cents = models.IntegerField()


def charge_ride(_: str, data: Any) -> None:
    Ride.objects.create(id=data["id"], cents=Tariff.objects.get().cents)


@on("mariadb")
def test_a_price_from_a_table_that_the_log_does_not_own(store: Store) -> None:
    with found("depends on the table services_tariff"), checked(store, charge_ride, Ride, others=[Tariff]):
        Tariff.objects.create(cents=5)
        record("ridden", id=1)


class Page(Model):
    slug = models.SlugField(primary_key=True)
    changed = models.DateTimeField(auto_now=True)


@on("sqlite")
@pytest.mark.long
def test_auto_now(store: Store) -> None:
    with found("column changed.*reads the clock"), checked(store, lambda _, data: Page(**data).save(), Page):
        record("saved", slug="home")


class Receipt(Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4)
    cents = models.IntegerField()


@on("sqlite")
@pytest.mark.long
def test_a_key_with_a_random_default(store: Store) -> None:
    with found("services_receipt.*random value"), checked(store, lambda _, data: Receipt(**data).save(), Receipt):
        record("paid", cents=5)


class Coupon(Model):
    code = models.SlugField(primary_key=True)
    uses_left = models.IntegerField()


@on("sqlite")
def test_a_limit_per_coupon_with_a_lock_on_the_customer(store: Store) -> None:
    def apply(event: str, data: Any) -> None:
        if event == "issued":
            Coupon.objects.create(**data)
        else:
            Coupon.objects.filter(code="spring").update(uses_left=F("uses_left") - 1)

    def redeem(customer: str, decision: Decision) -> None:
        if Coupon.objects.get(code="spring").uses_left > 0:
            append(decision, "redeemed", [Lock("customer", customer)], customer=customer)

    with found("lock is missing"), checked(store, apply, Coupon):
        record("issued", code="spring", uses_left=1)
        for customer in "ada", "bo":
            submit(partial(redeem, customer))


class Trial(Model):
    id = models.IntegerField(primary_key=True)
    ends = models.DateTimeField()


@on("sqlite")
@pytest.mark.long
def test_a_trial_that_ends_at_midnight_some_days_from_now(store: Store) -> None:
    def apply(_: str, data: Any) -> None:
        midnight = timezone.now().replace(hour=0, minute=0, second=0, microsecond=0)
        Trial.objects.create(id=data["days"], ends=midnight + timedelta(days=data["days"]))

    with found("column ends.*from today's date"), checked(store, apply, Trial):
        record("started", days=7)
        record("started", days=30)


class Staff(Model):
    name = models.SlugField(primary_key=True)


class Approval(Model):
    id = models.IntegerField(primary_key=True)
    by = models.ForeignKey(Staff, models.PROTECT)


@on("sqlite")
@pytest.mark.long
def test_a_foreign_key_to_the_table_of_users(store: Store) -> None:
    def apply(_: str, data: Any) -> None:
        Approval.objects.create(id=data["id"], by_id=data["by"])

    with found("services_approval.by_id refers to it"), checked(store, apply, Approval, others=[Staff]):
        Staff.objects.create(name="ada")
        record("approved", id=1, by="ada")


class Subscriber(Model):
    email = models.EmailField(primary_key=True)


@on("sqlite")
@pytest.mark.long
def test_a_lock_that_distinguishes_case_while_the_query_does_not(store: Store) -> None:
    def subscribe(email: str, decision: Decision) -> None:
        if not Subscriber.objects.filter(email__iexact=email).exists():
            append(decision, "subscribed", [Lock("email", email)], email=email)

    with found("wrong key"), checked(store, lambda _, data: Subscriber(**data).save(), Subscriber):
        for email in "ada@example.com", "Ada@example.com":
            submit(partial(subscribe, email))


class Waiting(Model):
    place = models.IntegerField(primary_key=True)
    name = models.SlugField()
    state = models.SlugField(default="waiting")


@on("sqlite")
@pytest.mark.long
def test_the_next_in_a_queue_may_cancel_without_a_lock(store: Store) -> None:
    def apply(event: str, data: Any) -> None:
        if event == "joined":
            Waiting.objects.create(**data)
        else:
            Waiting.objects.filter(name=data["name"]).update(state=event)

    def call_next(decision: Decision) -> None:
        if first := Waiting.objects.filter(state="waiting").order_by("place").first():
            append(decision, "called", [Lock("queue", 1)], name=first.name)

    with found("lock is missing"), checked(store, apply, Waiting):
        for place, name in enumerate(["ada", "bo", "cy"]):
            record("joined", place=place, name=name)
        record("cancelled", name="ada")
        submit(call_next)
