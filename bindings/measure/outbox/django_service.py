"""The transfer service with Django's ORM: with an outbox, and on Waltz."""

import json

import django
from django.conf import settings
from django.db import models, transaction
from instance import arguments, serve

import waltz
import waltz.django

NODES, PARTITION, PORT = arguments()
POSTGRES = {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": PORT, "USER": "postgres"}
settings.configure(
    DATABASES={"default": {**POSTGRES, "NAME": "copy"}, "outbox": {**POSTGRES, "NAME": "outbox"}},
    INSTALLED_APPS=["waltz.django"],
    WALTZ={"APPLY": "__main__.apply", "CLIENT": {"server": NODES, "partitions": str(PARTITION)}},
)
django.setup()


class Account(models.Model):
    cents = models.BigIntegerField()

    class Meta:
        app_label, db_table = "bank", "accounts"


class Outbox(models.Model):
    event = models.TextField()

    class Meta:
        app_label, db_table = "bank", "outbox"


def post(database: str, payer: int, payee: int) -> None:
    for account, change in ((payer, -1), (payee, 1)):
        Account.objects.using(database).filter(id=account).update(cents=models.F("cents") + change)


def apply(committed: waltz.Transaction) -> None:
    post("default", *json.loads(committed.data))


def with_outbox(payer: int, payee: int) -> int:
    with transaction.atomic("outbox"):
        if Account.objects.using("outbox").select_for_update().get(id=payer).cents > 0:
            post("outbox", payer, payee)
            Outbox.objects.using("outbox").create(event=json.dumps([payer, payee]))
    return 1


def with_waltz(payer: int, payee: int) -> int:
    decisions = 0

    def decide(decision: waltz.Decision) -> None:
        nonlocal decisions
        decisions += 1
        if Account.objects.get(id=payer).cents > 0:
            paying, paid = waltz.Lock("account", payer), waltz.Lock("account", payee)
            decision.append(json.dumps([payer, payee]), write_locks=[paying], append_locks=[paid])

    assert waltz.django.submit(PARTITION, decide).applied
    return decisions


waltz.django.client().flush()
serve(lambda way, _: with_outbox if way == "outbox" else with_waltz)
