"""Creates the marks table, or adopts and upgrades the one that another Waltz client has created."""

from django.db import migrations, models
from django.db.backends.base.schema import BaseDatabaseSchemaEditor

from waltz.django._database import migrate_marks
from waltz.django._settings import marks_table


def create_or_adopt(_apps: object, schema_editor: BaseDatabaseSchemaEditor) -> None:
    migrate_marks(schema_editor.connection.alias, marks_table())


class Migration(migrations.Migration):
    # Waltz changes the table on a connection of its own.
    atomic = False

    operations = (
        migrations.SeparateDatabaseAndState(
            # Reversing keeps the table: without its marks, every transaction would be applied again.
            database_operations=[
                migrations.RunPython(create_or_adopt, migrations.RunPython.noop, hints={"model_name": "mark"})
            ],
            state_operations=[
                migrations.CreateModel(
                    name="Mark",
                    fields=[
                        ("partition_id", models.BigIntegerField(primary_key=True, serialize=False)),
                        ("next_id", models.BigIntegerField()),
                        ("log_id", models.CharField(max_length=16, null=True)),
                    ],
                    # The model reads the setting too, so another name needs no migration.
                    options={"db_table": marks_table(), "default_permissions": ()},
                )
            ],
        ),
    )
