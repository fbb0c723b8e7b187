import json
from datetime import timedelta

from django.db.models import F

import waltz
import waltz.django

from .models import Customer


def apply(transaction):
    text = transaction.data.decode()
    if transaction.event == "subscribed":
        customer = json.loads(text)
        if email := waltz.django.vault().decrypt(customer["email"]):
            Customer.objects.create(id=customer["id"], email=email.decode())
    elif transaction.event == "trial-ended":
        Customer.objects.filter(id=text).update(is_on_trial=False)
    elif transaction.event == "billed":
        Customer.objects.filter(id__in=json.loads(text)).update(invoices=F("invoices") + 1)
    elif transaction.event == waltz.ERASED:
        Customer.objects.filter(id=text).delete()


def subscribe(id, email):
    def decide(decision):
        if not Customer.objects.filter(id=id).exists():
            data = json.dumps({"id": id, "email": waltz.django.vault().encrypt(id, email)})
            subscribed = waltz.Draft(data, event="subscribed", write_locks=[waltz.Lock("customer", id)])
            decision.append_group([subscribed, waltz.Timer("end-trial", id).after(timedelta(hours=1))])

    return waltz.django.submit(0, decide)


def erase(id):
    waltz.django.vault().erase(id)
