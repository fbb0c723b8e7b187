"""Creates the tables."""

# ruff: noqa: RUF012

from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    dependencies = []

    operations = [
        migrations.CreateModel(
            name="Account",
            fields=[
                ("id", models.TextField(primary_key=True, serialize=False)),
                ("cents", models.BigIntegerField(default=0)),
                ("transaction_id", models.BigIntegerField(default=0)),
            ],
        ),
        migrations.CreateModel(
            name="Entry",
            fields=[
                ("transaction_id", models.BigIntegerField(primary_key=True, serialize=False)),
                ("event", models.TextField()),
                ("account", models.TextField()),
                ("reference", models.TextField(db_index=True)),
                ("cents", models.BigIntegerField()),
                ("subscriber", models.TextField(db_index=True)),
                ("email", models.TextField(blank=True)),
            ],
        ),
        migrations.CreateModel(
            name="Subscription",
            fields=[
                ("key", models.TextField(primary_key=True, serialize=False)),
                ("account", models.TextField()),
                ("reference", models.TextField()),
                ("cents", models.BigIntegerField()),
                ("trial_ended_at", models.DateTimeField(null=True)),
            ],
        ),
    ]
