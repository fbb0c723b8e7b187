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


class Customer(models.Model):
    """The database has generated the ids of the existing customers and orders."""

    email = models.TextField(null=True)
    town = models.TextField()


class Order(models.Model):
    customer = models.ForeignKey(Customer, models.PROTECT)
    town = models.TextField()
    placed = models.DateTimeField()
