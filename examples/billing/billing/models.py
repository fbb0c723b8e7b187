"""The tables. Only the functions of `WALTZ["APPLY"]` write to them."""

from django.db import models


class Account(models.Model):
    """How much an account owes, and its last transaction."""

    id = models.TextField(primary_key=True)
    cents = models.BigIntegerField(default=0)
    transaction_id = models.BigIntegerField(default=0)


class Subscription(models.Model):
    """One subscriber's seat, which an account pays for. It is deleted when it is cancelled."""

    key = models.TextField(primary_key=True)
    account = models.TextField()
    reference = models.TextField()
    cents = models.BigIntegerField()
    trial_ended_at = models.DateTimeField(null=True)


class Entry(models.Model):
    """The journal. Its key comes from the log, because a generated id would differ in a rebuilt database."""

    transaction_id = models.BigIntegerField(primary_key=True)
    event = models.TextField()
    account = models.TextField()
    reference = models.TextField(db_index=True)
    cents = models.BigIntegerField()
    subscriber = models.TextField(db_index=True)
    # Only the event `subscribed` has an address, until its subscriber is erased.
    email = models.TextField(blank=True)
