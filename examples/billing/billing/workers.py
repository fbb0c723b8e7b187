"""The workers. Each handler runs at least once, and what it appends is committed exactly once."""

from datetime import datetime

from django.conf import settings

import waltz
import waltz.django

from . import mail
from .models import Subscription
from .rules import Item, find

waltz.django.recur("period-ended", settings.PERIOD)


@waltz.django.worker("end-trial")
def end_trial(job: waltz.Job) -> None:
    """If a cancellation commits first, this result is dropped. So the mail is left to a job of the result."""
    job.append(job.data, event="activated")


@waltz.django.worker("notify", events=["activated"], start="beginning")
def notify(job: waltz.Job) -> None:
    item = Item(**job.json())
    if (entry := find("subscribed", item.account, item.reference)) and entry.email:
        mail.send(entry.email, f"The trial of {item.reference} has ended.", idempotency_key=job.id)
    job.append(job.data, event="notified", write_locks=[waltz.Lock("notification", item.key)])


@waltz.django.worker("bill", events=["period-ended"], start="end")
def bill(job: waltz.Job) -> None:
    """Invoices the subscriptions whose trial ended before the period did. A concurrent cancellation repeats this."""
    end = job.data.decode()
    invoices = []
    for one in Subscription.objects.filter(trial_ended_at__lt=datetime.fromisoformat(end)):
        data = Item(one.account, f"{one.reference}@{end}", one.cents).to_json()
        invoices.append(waltz.Draft(data, event="invoiced", read_locks=[waltz.Lock("subscription", one.key)]))
    job.append_group([*invoices, waltz.Draft(end, event="billed", write_locks=[waltz.Lock("period", end)])])
