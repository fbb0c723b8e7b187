"""The models of the tables that `machine.py` creates."""

from django.db import models


class Account(models.Model):
    cents = models.BigIntegerField()

    class Meta:
        db_table = "accounts"


class Outbox(models.Model):
    event = models.TextField()

    class Meta:
        db_table = "outbox"
