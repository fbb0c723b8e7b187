"""Decides about subscriptions and payments, and applies those that the log has committed."""

import json
from dataclasses import asdict, dataclass

from django.conf import settings

import waltz
import waltz.django

from .errors import Rejected
from .models import Account, Entry, Subscription

# The billing run is one atomic group, so all accounts are in the partition of its schedule.
PARTITION = 0
# What an event adds to the amount that its account owes, in units of its own amount.
SIGNS = {"invoiced": 1, "paid": -1}


@dataclass(frozen=True)
class Item:
    """The data of an event. The reference is the caller's id of a subscription or payment, and makes retries safe."""

    account: str
    reference: str
    cents: int
    subscriber: str = ""

    @property
    def key(self) -> str:
        return f"{self.account}/{self.reference}"

    def to_json(self, **more: str) -> str:
        return json.dumps(asdict(self) | more)


def find(event: str, account: str, reference: str) -> Entry | None:
    return Entry.objects.filter(event=event, account=account, reference=reference).first()


def earlier_attempt(event: str, item: Item) -> int | None:
    """The id of the transaction that has this request already."""
    if (entry := find(event, item.account, item.reference)) is None:
        return None
    if (entry.cents, entry.subscriber) != (item.cents, item.subscriber):
        raise Rejected(422, "The reference is in use")
    return entry.transaction_id


# Each decision reads one snapshot, and runs again if one of its write locks was changed after that snapshot.
# It appends its transaction, or returns the id of the one that an earlier attempt has committed.


def decide_subscription(decision: waltz.Decision, item: Item, email: str) -> int | None:
    if (earlier := earlier_attempt("subscribed", item)) is not None:
        return earlier
    try:
        data = item.to_json(email=waltz.django.vault().encrypt(item.subscriber, email))
    except waltz.Refused as error:
        raise Rejected(410, str(error)) from error
    subscribed = waltz.Draft(data, event="subscribed", write_locks=[waltz.Lock("subscription", item.key)])
    decision.append_group([waltz.Timer("end-trial", item.key).after(settings.TRIAL, item.to_json()), subscribed])
    return None


def decide_cancellation(decision: waltz.Decision, account: str, reference: str) -> int | None:
    if (entry := find("subscribed", account, reference)) is None:
        raise Rejected(404, "There is no such subscription")
    item = Item(account, reference, entry.cents, entry.subscriber)
    if (earlier := earlier_attempt("cancelled", item)) is not None:
        return earlier
    cancelled = waltz.Draft(item.to_json(), event="cancelled", write_locks=[waltz.Lock("subscription", item.key)])
    decision.append_group([waltz.Timer("end-trial", item.key).cancel(), cancelled])
    return None


def decide_payment(decision: waltz.Decision, item: Item) -> int | None:
    if (earlier := earlier_attempt("paid", item)) is not None:
        return earlier
    if not Account.objects.filter(id=item.account, cents__gte=item.cents).exists():
        raise Rejected(409, "The account does not owe that much")
    # Invoices don't need this lock, because they can't make a concurrent payment too large.
    decision.append(item.to_json(), event="paid", write_locks=[waltz.Lock("account", item.account)])
    return None


# Each function below writes in the database transaction that moves the mark, so its writes commit once.


def book(transaction: waltz.Transaction) -> Item:
    """Adds the event to the journal and to its account."""
    event = transaction.event or ""
    fields = json.loads(transaction.data)
    email = waltz.django.vault().decrypt(fields.pop("email")) if event == "subscribed" else None
    item = Item(**fields)
    # An erased subscriber's entry is kept with a blank address, because later events and decisions need it.
    Entry.objects.create(transaction_id=transaction.id, event=event, email=(email or b"").decode(), **fields)
    account = Account.objects.filter(id=item.account).first() or Account(id=item.account)
    account.cents += SIGNS.get(event, 0) * item.cents
    account.transaction_id = transaction.id
    account.save()
    return item


def apply_subscription(transaction: waltz.Transaction) -> None:
    item = book(transaction)
    Subscription.objects.create(key=item.key, account=item.account, reference=item.reference, cents=item.cents)


def apply_activation(transaction: waltz.Transaction) -> None:
    # The commit time orders this event against billing runs. It is unknown before the append, so Waltz applies
    # such a transaction a second time, and logs a warning.
    Subscription.objects.filter(key=book(transaction).key).update(trial_ended_at=transaction.time)


def apply_cancellation(transaction: waltz.Transaction) -> None:
    Subscription.objects.filter(key=book(transaction).key).delete()


def apply_erasure(transaction: waltz.Transaction) -> None:
    Entry.objects.filter(subscriber=transaction.data.decode()).update(email="")
