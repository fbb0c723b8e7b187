"""Creates the marks table."""

from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.CreateModel(
            name="Mark",
            fields=[
                ("partition_id", models.BigIntegerField(primary_key=True, serialize=False)),
                ("next_id", models.BigIntegerField()),
                ("log_id", models.CharField(max_length=16, null=True)),
            ],
            options={"db_table": "waltz_marks", "default_permissions": ()},
        ),
    )
