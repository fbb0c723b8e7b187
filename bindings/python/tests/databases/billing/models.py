from django.db import models


class Customer(models.Model):
    id = models.CharField(primary_key=True, max_length=40)
    email = models.TextField()
    is_on_trial = models.BooleanField(default=True)
    invoices = models.IntegerField(default=0)
