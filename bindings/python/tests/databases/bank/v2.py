import json

from .models import Line


def apply(transaction):
    data = json.loads(transaction.data)
    if transaction.event == "opened":
        Line.objects.create(account=data["id"], changes=data["changes"], balance=data["balance"])
    elif transaction.event == "changed":
        last = state(data["id"])
        Line.objects.create(account=last.account, changes=last.changes + 1, balance=last.balance + data["amount"])


def state(id):
    return Line.objects.filter(account=id).latest("changes")
