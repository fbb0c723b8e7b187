"""`POST /ID/AMOUNT` changes an account unless that would overdraw it, and returns its new state.

`POST /order/ID` and `POST /erase/ID` are about a customer.
"""

import json

from django.conf import settings
from django.db import transaction
from django.http import JsonResponse
from django.urls import path

import waltz.django

from . import shop, v1, v2
from .models import Account


def change_table(id, amount):
    with transaction.atomic():
        account = Account.objects.select_for_update().get(id=id)
        if account.balance + amount < 0:
            return None
        account.changes, account.balance = account.changes + 1, account.balance + amount
        account.save()
    return account.changes, account.balance


def change_log(id, amount):
    def decide(decision):
        account = {"v1": v1, "v2": v2}[settings.RELEASE].state(id)
        if account.balance + amount < 0:
            return None
        data = json.dumps({"id": id, "amount": amount})
        decision.append(data, event="changed", write_locks=[waltz.Lock("account", id)])
        return account.changes + 1, account.balance + amount

    return waltz.django.submit(waltz.partition_of(id, 4), decide).value


def change(request, id, amount):
    if settings.RELEASE == "paused":
        return JsonResponse({}, status=503)
    return JsonResponse({"state": (change_table if settings.RELEASE == "plain" else change_log)(id, int(amount))})


def order(request, customer):
    return JsonResponse({"id": shop.place_order(customer)})


def erase(request, customer):
    waltz.django.vault().erase(customer)
    return JsonResponse({})


urlpatterns = [path("order/<int:customer>", order), path("erase/<customer>", erase), path("<id>/<amount>", change)]
