"""The marks table as a model. Only Waltz may write to it."""

from django.db import models

from ._settings import marks_table


class Mark(models.Model):
    """How far one partition is applied to this database."""

    partition_id = models.BigIntegerField(primary_key=True)
    next_id = models.BigIntegerField()
    log_id = models.CharField(max_length=16, null=True)

    class Meta:
        db_table = marks_table()
        default_permissions = ()
