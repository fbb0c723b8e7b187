"""The Django models of the conformance consumer. The harness creates their tables, so there is no migration."""

from django.conf import settings
from django.db import models


class Applied(models.Model):
    id = models.BigAutoField(primary_key=True)
    partition_id = models.IntegerField()
    transaction_id = models.BigIntegerField()
    note = models.CharField(max_length=40)

    class Meta:
        db_table = "applied"
        managed = False


# Scripts write the other tables with SQL. Their models only declare them as owned.
for table in set(settings.OWNED_TABLES) - {"applied"}:
    meta = type("Meta", (), {"db_table": table, "managed": False})
    type(table, (models.Model,), {"__module__": __name__, "Meta": meta})
