from django.db import models


class Account(models.Model):
    """The plain table, which becomes the first read model."""

    id = models.CharField(primary_key=True, max_length=20)
    changes = models.IntegerField()
    balance = models.IntegerField()


class Line(models.Model):
    """The second read model keeps the balance after each change."""

    account = models.CharField(max_length=20, db_index=True)
    changes = models.IntegerField()
    balance = models.IntegerField()
