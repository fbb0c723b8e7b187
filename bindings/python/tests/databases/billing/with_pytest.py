"""For pytest-django."""

import pytest

import waltz
import waltz.django

from . import rules
from .models import Customer

pytest_plugins = ["waltz.django.pytest_plugin"]


@pytest.mark.parametrize("repetition", range(2))
def test_each_test_has_an_empty_log(waltz_log, repetition):
    assert rules.subscribe("p1", "ada@example.com").id is not None
    waltz_log.run_jobs(after=3600)
    assert not Customer.objects.get().is_on_trial
    rules.erase("p1")


@pytest.mark.parametrize(
    "is_edited", [False, pytest.param(True, marks=pytest.mark.xfail(raises=AssertionError, strict=True))]
)
@pytest.mark.waltz_checks(ignore=["billing_customer.invoices"])
def test_the_marker_adjusts_the_checks(waltz_log, is_edited):
    rules.subscribe("p1", "ada@example.com")
    with waltz.bypass_log():
        Customer.objects.update(invoices=5, is_on_trial=not is_edited)


@pytest.mark.parametrize(
    "marks",
    [
        pytest.param("none", marks=pytest.mark.xfail(raises=AssertionError, strict=True)),
        pytest.param("off", marks=pytest.mark.waltz_checks(False)),
    ],
)
def test_the_checks_are_on_by_default(waltz_log, marks):
    rules.subscribe("p1", "ada@example.com")
    with waltz.bypass_log():
        Customer.objects.update(invoices=5)


def test_the_checks_accept_a_log_of_which_nothing_is_applied(waltz_log):
    waltz.django.submit(0, lambda decision: decision.append("", event="viewed"))


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.waltz_partitions(3))])
def test_the_log_has_one_partition_unless_a_marker_says_otherwise(waltz_log, count):
    assert waltz.django.client().partitions == count


def test_a_test_in_a_transaction_is_refused(db):
    with pytest.raises(waltz.DatabaseError, match="waltz_log"):
        rules.subscribe("p1", "")
