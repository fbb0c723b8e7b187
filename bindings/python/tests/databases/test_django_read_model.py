"""A Django service that decides on entities, and queries a read model. The guide shows parts of it."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from django.db import connection, connections, models
from django.db.models import F
from django.test import override_settings

import waltz
import waltz.django
from waltz.django._copy import copy_database
from waltz.django.testing import empty_log
from waltz.testing import MemoryKeyStore

from .conftest import Store
from .layers import configure_django, owning_in_django
from .test_read_model_failures import Outage


@dataclass
class Account(waltz.Entity):
    kind = "account"
    cents: int = 0

    def apply(self, change: int) -> None:
        self.cents += change


class Balance(models.Model):
    account = models.CharField(max_length=100, primary_key=True)
    cents = models.BigIntegerField(default=0)

    class Meta:
        app_label = "tests"
        db_table = "balances"


def add_to_balance(key: str, cents: int) -> None:
    Balance.objects.get_or_create(account=key)
    Balance.objects.filter(account=key).update(cents=F("cents") + cents)


read_model = waltz.ReadModel(Account, add_to_balance)


def deposit(key: str, cents: int) -> Balance:
    accounts = waltz.django.entities(Account, 4)
    accounts.decide(key, lambda account: ([cents], None), timeout=10)
    accounts.wait_applied(key, timeout=10)
    return Balance.objects.get(account=key)


@pytest.fixture
def project(store: Store) -> Iterator[None]:
    configure_django(store)
    with connection.schema_editor() as editor:
        editor.create_model(Balance)
    with override_settings(WALTZ={"APPLY": f"{__name__}.read_model"}), owning_in_django("balances"):
        yield
    connections.close_all()


def test_a_view_reads_its_own_decision(project: None) -> None:
    with empty_log(4, checks=True):
        assert [deposit("ada", cents).cents for cents in (100, 23)] == [100, 123]
        handle = waltz.django.entities(Account, 4)
        assert handle is waltz.django.entities(Account, 4)
    with pytest.raises(waltz.Closed):
        handle.read("ada")


def blank(person: str) -> None:
    Balance.objects.filter(account=person).update(cents=0)


erasing = waltz.ReadModel(Account, add_to_balance, erase=blank)


@pytest.mark.parametrize("store", ["postgres"], indirect=True)
def test_a_process_starts_without_its_database_and_applies_erasures_later(project: None, store: Store, node) -> None:
    with contextlib.closing(Outage(store)) as outage:
        connections.close_all()
        connections.settings["default"]["PORT"] = outage.port
        with override_settings(WALTZ={"APPLY": f"{__name__}.erasing", "CLIENT": {"server": node}}):
            accounts = waltz.django.entities(Account, 1)
            for key in "ada", "bob":
                accounts.decide(key, lambda _: ([7], None), timeout=60)
            outage.is_down = False
            accounts.wait_applied("bob", timeout=60)
            waltz.Vault(waltz.django.client(), MemoryKeyStore()).erase("ada")
            waltz.django.client().flush()
    assert store.execute("SELECT account, cents FROM balances ORDER BY account") == [("ada", 0), ("bob", 7)]


@pytest.mark.parametrize("store", ["sqlite"], indirect=True)
def test_the_database_of_a_rebuild_is_a_read_model_too(project: None) -> None:
    with empty_log(4, checks=False) as log:
        with waltz.connect(log.cluster) as writer:
            waltz.django.close()
            writer.entities(Account, 4).decide("ada", lambda _: ([7], None))
        database = copy_database(None, None, None, None, adopt=True)
        with waltz.connect(log.cluster, callbacks=database) as client:
            client.flush()
        database.close()
        assert Balance.objects.get().cents == 7
