from django.contrib.auth.models import User
from django.db import models


class Shelf(models.Model):
    name = models.CharField(primary_key=True, max_length=20)


class Book(models.Model):
    isbn = models.CharField(primary_key=True, max_length=20)
    title = models.CharField(max_length=100)
    shelves = models.ManyToManyField(Shelf, blank=True)

    def __str__(self) -> str:
        return self.title


class Atlas(Book):
    maps = models.IntegerField()


class Loan(models.Model):
    book = models.OneToOneField(Book, models.CASCADE, primary_key=True)
    days = models.IntegerField()
    clerk = models.ForeignKey(User, models.SET_NULL, null=True, blank=True)


class Clerk(User):
    """Its table is not the app's."""

    class Meta:
        proxy = True
