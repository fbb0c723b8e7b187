"""The Django model of the conformance consumer. The harness creates its table, so there is no migration."""

from django.db import models


class Applied(models.Model):
    id = models.BigAutoField(primary_key=True)
    partition_id = models.IntegerField()
    transaction_id = models.BigIntegerField()
    note = models.CharField(max_length=40)

    class Meta:
        db_table = "applied"
        managed = False
