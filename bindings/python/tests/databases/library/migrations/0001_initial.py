from typing import Any

from django.db import migrations, models


def add_shelf(apps: Any, editor: Any) -> None:
    apps.get_model("library", "Shelf").objects.using(editor.connection.alias).create(name="fiction")


class Migration(migrations.Migration):
    dependencies = (("auth", "0012_alter_user_first_name_max_length"),)
    operations = (
        migrations.CreateModel("Shelf", [("name", models.CharField(primary_key=True, max_length=20))]),
        migrations.CreateModel(
            "Book",
            [
                ("isbn", models.CharField(primary_key=True, max_length=20)),
                ("title", models.CharField(max_length=100, null=True)),
                ("shelves", models.ManyToManyField("library.Shelf", blank=True)),
            ],
        ),
        migrations.CreateModel(
            "Loan",
            [
                ("book", models.OneToOneField("library.Book", models.CASCADE, primary_key=True)),
                ("days", models.IntegerField()),
                ("clerk", models.ForeignKey("auth.User", models.SET_NULL, null=True, blank=True)),
            ],
        ),
        migrations.CreateModel(
            "Atlas",
            [
                ("book_ptr", models.OneToOneField("library.Book", models.CASCADE, parent_link=True, primary_key=True)),
                ("maps", models.IntegerField()),
            ],
            bases=("library.book",),
        ),
        # Each of these writes rows.
        migrations.AlterField("Book", "title", models.CharField(max_length=100, default=""), preserve_default=False),
        migrations.RunSQL("UPDATE library_loan SET days = 14"),
        migrations.RunPython(add_shelf),
    )
