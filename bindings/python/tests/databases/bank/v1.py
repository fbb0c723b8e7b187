import json

from django.db.models import F

import waltz

from . import shop
from .models import Account


def apply(transaction):
    if transaction.event == "opened":
        Account.objects.create(**json.loads(transaction.data))
    elif transaction.event == "changed":
        data = json.loads(transaction.data)
        Account.objects.filter(id=data["id"]).update(changes=F("changes") + 1, balance=F("balance") + data["amount"])
    else:
        shop.apply(transaction)


def state(id):
    return Account.objects.get(id=id)


def rows():
    """What the import reads."""
    for account in Account.objects.values().iterator():
        id = account["id"]
        place = {"partition": waltz.partition_of(id, 4), "locks": [waltz.Lock("account", id)]}
        yield waltz.Row(id, json.dumps(account), event="opened", **place)
