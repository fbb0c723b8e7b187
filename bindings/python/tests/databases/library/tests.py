"""These run with Django's test runner, whose migrations, fixtures and flushes all write the log's tables."""

import json
from collections.abc import Callable
from unittest import mock

from django.conf import settings
from django.contrib import admin
from django.contrib.admin.models import LogEntry
from django.contrib.auth.models import Permission, User
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.db import connection
from django.db.transaction import atomic
from django.test import TestCase, override_settings

import waltz
import waltz.django
from waltz.django.testing import WaltzTestCase

from .admin import BookAdmin
from .models import Atlas, Book, Clerk, Loan, Shelf


def append(event: str, data: object) -> None:
    client = waltz.django.client()
    client.wait_applied(0, client.append(0, json.dumps(data), event=event, append_locks=[waltz.Lock("book", "1")]))


def titles() -> list[str]:
    return list(Book.objects.order_by("isbn").values_list("title", flat=True))


def run_directly(sql: str) -> None:
    with connection.cursor() as cursor:
        if connection.vendor == "sqlite":
            cursor.executescript(sql)
        else:
            with cursor.copy("COPY library_shelf FROM STDIN") as copy:
                copy.write_row(["copied"])


class PlainTests(TestCase):
    fixtures = ("shelves",)

    def test_fixtures_are_loaded_and_later_writes_need_a_bypass(self) -> None:
        with waltz.bypass_log():
            Shelf.objects.create(name="drama")
        self.assertEqual(Shelf.objects.filter(name__in=["poetry", "drama"]).count(), 2)
        with self.assertRaisesRegex(waltz.DatabaseError, "bypass_log"):
            Shelf.objects.create(name="comics")

    def test_a_misspelled_label_is_refused(self) -> None:
        wrong = override_settings(WALTZ=settings.WALTZ | {"OWNED_MODELS": ["library.Boook"]})
        with self.assertRaisesRegex(ImproperlyConfigured, "OWNED_MODELS.*Boook"), wrong:
            pass

    def test_a_model_brings_its_link_tables_and_no_others(self) -> None:
        with override_settings(WALTZ=settings.WALTZ | {"OWNED_MODELS": ["library.Book"]}):
            Shelf.objects.create(name="drama")
            with self.assertRaisesRegex(waltz.DatabaseError, "library_book_shelves"):
                Book(isbn="1").shelves.add("drama")

    def test_a_model_brings_the_tables_of_its_parents_and_children(self) -> None:
        writes: dict[str, Callable[[], object]] = {
            "book": lambda: Book.objects.update(title=""),
            "atlas": lambda: Atlas.objects.update(maps=0),
            "book_shelves": Atlas(pk="1", isbn="1").shelves.clear,
        }
        for label in "library.Book", "library.Atlas":
            with override_settings(WALTZ=settings.WALTZ | {"OWNED_MODELS": [label]}):
                for table, write in writes.items():
                    with self.assertRaisesRegex(waltz.DatabaseError, f"library_{table} belongs"), atomic():
                        write()

    def test_list_editable_is_refused(self) -> None:
        class Editable(BookAdmin):
            list_display = ("isbn", "title")
            list_editable = ("title",)

        self.assertEqual([error.id for error in Editable(Book, admin.site).check()], ["waltz.E001"])


class WriteTests(WaltzTestCase):
    # The replay check would report the write that bypasses the log.
    checks = False

    def test_every_kind_of_write_is_refused(self) -> None:
        append("book-saved", {"isbn": "1", "title": "Emma"})
        append("lent", "1")
        book = Book.objects.get()
        clerk = Clerk.objects.create(username="ada")
        with waltz.bypass_log():
            Loan.objects.update(clerk=clerk)
        writes: dict[str, Callable[[], object]] = {
            "save": book.save,
            "create": lambda: Book.objects.create(isbn="2"),
            "update": lambda: Book.objects.update(title=""),
            "delete": book.delete,
            "bulk_create": lambda: Book.objects.bulk_create([Book(isbn="2")]),
            "bulk_update": lambda: Book.objects.bulk_update([book], ["title"]),
            "link": lambda: book.shelves.add("poetry"),
            "cascade": clerk.delete,
            "raw": lambda: connection.cursor().execute("DELETE FROM library_loan"),
            "many": lambda: connection.cursor().executemany("INSERT INTO library_shelf VALUES (%s)", [["a"]]),
            "direct": lambda: run_directly("DELETE FROM library_loan"),
            "loaddata": lambda: call_command("loaddata", "shelves"),
        }
        for name, write in writes.items():
            with self.subTest(name), self.assertRaisesRegex(waltz.DatabaseError, "library_.* belongs to the log"):
                write()
        self.assertEqual((titles(), Loan.objects.get().clerk_id), (["Emma"], clerk.pk))
        self.assertEqual(User.objects.update(is_active=False), 1)

    def test_a_hook_after_the_commit_is_outside_of_apply(self) -> None:
        with self.assertLogs("waltz", "ERROR") as logs:
            append("hooked", "1")
            waltz.django.close()
        self.assertIn("library_book belongs to the log", logs.output[0])
        self.assertEqual(titles(), [])


class AdminTests(WaltzTestCase):
    fixtures = ("shelves",)

    def setUp(self) -> None:
        self.user = User.objects.create_superuser("ada")
        self.client.force_login(self.user)

    def add(self, isbn: str) -> str:
        fields = {"isbn": isbn, "title": f"Volume {isbn}", "loan-TOTAL_FORMS": 0, "loan-INITIAL_FORMS": 0}
        return self.client.post("/admin/library/book/add/", fields, follow=True).content.decode()

    def test_an_ordinary_admin_says_what_to_use(self) -> None:
        with self.assertRaisesRegex(waltz.DatabaseError, "library_.* belongs to the log.*admin.ModelAdmin"):
            self.client.post("/admin/library/shelf/poetry/delete/", {"post": "yes"})
        with self.assertRaisesRegex(waltz.DatabaseError, "save_model.*waltz.django.admin.ModelAdmin"):
            self.client.post("/admin/library/shelf/add/", {"name": "drama"})

    def test_a_refused_deletion_is_reported_and_not_in_the_history(self) -> None:
        self.add("1")
        self.add("2")
        append("lent", "1")
        selection = {"action": "delete_selected", "_selected_action": ["1", "2"], "post": "yes"}
        # Otherwise Django itself refuses, because nobody may delete the loan.
        with mock.patch.object(admin.site._registry[Loan], "has_delete_permission", return_value=True):
            page = self.client.post("/admin/library/book/", selection, follow=True).content.decode()
        self.assertIn("Volume 1: It is on loan.", page)
        self.assertIn("Done for 1 book.", page)
        self.assertNotIn("Successfully deleted", page)
        self.assertEqual([entry.object_id for entry in LogEntry.objects.all() if entry.is_deletion()], ["2"])
        self.assertEqual(titles(), ["Volume 1"])

    def test_a_decision_that_appends_nothing_is_no_success(self) -> None:
        with mock.patch.object(BookAdmin, "decide_save", lambda *_: None):
            self.assertIn("nothing was changed", self.add("1"))
        self.assertFalse(LogEntry.objects.exists())

    def test_an_action_needs_the_permission_to_change(self) -> None:
        self.add("1")
        append("lent", "1")
        reader = User.objects.create(username="bo", is_staff=True)
        self.client.force_login(reader)
        for permission, days in ("view_loan", 14), ("change_loan", 28):
            reader.user_permissions.add(Permission.objects.get(codename=permission))
            self.client.post("/admin/library/loan/", {"action": "renew", "_selected_action": "1"})
            self.assertEqual(Loan.objects.get().days, days)
