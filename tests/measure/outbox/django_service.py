"""The transfer service with Django's ORM. Django's settings are global, so a process can open only one service."""

import contextlib

import django
from django.apps import apps
from django.conf import settings
from django.db import models, transaction
from instance import Request, Service, Transfer, serve

import waltz
import waltz.django


def open_service(nodes: str, service: Service, _cleanup: contextlib.ExitStack) -> Transfer:
    def post(request: Request) -> None:
        for account, change in ((request.payer, -1), (request.payee, 1)):
            Account.objects.filter(id=account).update(cents=models.F("cents") + change)

    def with_outbox(request: Request) -> int:
        with transaction.atomic():
            if Account.objects.select_for_update().get(id=request.payer).cents > 0:
                post(request)
                Outbox.objects.create(event=request.encode())
        return 1

    def with_waltz(request: Request) -> int:
        decisions = 0

        def decide(decision: waltz.Decision) -> None:
            nonlocal decisions
            decisions += 1
            if Account.objects.get(id=request.payer).cents > 0:
                request.append_to(decision)

        assert waltz.django.submit(service.partition, decide).applied
        return decisions

    place = {"HOST": "127.0.0.1", "PORT": service.port, "USER": "postgres", "NAME": service.database}
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **place}},
        INSTALLED_APPS=["bank"] if service.kind == "outbox" else ["bank", "waltz.django"],
        WALTZ={
            "APPLY": lambda committed: post(Request.decode(committed.data)),
            "CLIENT": {"server": nodes, "partitions": str(service.partition)},
            "EVENTS": ["*"],
            "OWNED_MODELS": ["bank.Account"],
            "TRIALS": service.kind == "trials",
        },
    )
    django.setup()
    Account, Outbox = apps.get_model("bank.Account"), apps.get_model("bank.Outbox")

    if service.kind == "outbox":
        return with_outbox
    waltz.django.client().flush()
    return with_waltz


serve(open_service)
