"""A consumer on `waltz.django`, configured by its settings."""

import contextlib
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

import django
import pymysql
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from django.db import connection
from django.db.models.signals import post_save
from django.db.transaction import atomic, commit, on_commit
from protocol import Request, Settings, Submission, id_of, read_copy, run_script, serve, wait_at

import waltz
import waltz.django


def rows() -> Any:
    """The model's manager. The model can only be imported after `django.setup`."""
    return apps.get_model("django_app", "Applied").objects


def insert_count(row: Any) -> None:
    """What a hook does for the row that the verb `hook` has inserted."""
    others = rows().filter(partition_id=row.partition_id).exclude(transaction_id=row.transaction_id)
    rows().create(partition_id=row.partition_id, transaction_id=row.transaction_id, note=str(others.count()))


def insert_count_after_commit(row: Any) -> None:
    """This write is outside of `apply`. It shows when the hook has run."""
    with waltz.bypass_log():
        insert_count(row)


def after_save(instance: Any, **_: object) -> None:
    match getattr(instance, "note", None):
        case "post_save":
            insert_count(instance)
        case "on_commit":
            on_commit(lambda: insert_count_after_commit(instance))


@dataclass
class Actions:
    transaction: waltz.Transaction

    def insert(self, note: str | None) -> None:
        rows().create(partition_id=self.transaction.partition, transaction_id=id_of(self.transaction), note=note)

    hook = insert

    def sql(self, statement: str) -> None:
        with connection.cursor() as cursor:
            cursor.execute(statement)

    def savepoints(self) -> None:
        with atomic():
            self.insert("outer")
            with contextlib.suppress(LookupError), atomic():
                self.insert("inner")
                raise LookupError

    def commit(self) -> None:
        commit()

    def raw_commit(self) -> None:
        connection.connection.commit()

    def raw_rollback(self) -> None:
        connection.connection.rollback()


class Reads:
    def sql(self, statement: str) -> None:
        with connection.cursor() as cursor:
            cursor.execute(statement)

    def query(self, query: str) -> int:
        with connection.cursor() as cursor:
            cursor.execute(query)
            return int(cursor.fetchone()[0])

    def cursor(self, query: str) -> int:
        """`QuerySet.iterator` reads through this kind of cursor."""
        with connection.chunked_cursor() as cursor:
            cursor.execute(query)
            return int(cursor.fetchmany(100)[0][0])

    def copy(self, statement: str) -> int:
        with connection.cursor() as cursor:
            return read_copy(cursor, statement)

    def call(self, function: str) -> int:
        with connection.cursor() as cursor:
            cursor.callproc(function)
            return int(cursor.fetchone()[0])


def database_settings(url: str) -> dict[str, object]:
    parts = urlsplit(url)
    if parts.scheme == "sqlite":
        return {"ENGINE": "django.db.backends.sqlite3", "NAME": parts.path}
    place = {"HOST": parts.hostname, "PORT": parts.port, "USER": parts.username, "NAME": parts.path[1:]}
    return {"ENGINE": f"django.db.backends.{parts.scheme}", **place}


class Application:
    def __init__(self, given: Settings) -> None:
        """Django never prepares statements by default."""
        pymysql.install_as_MySQLdb()
        settings.configure(
            DATABASES={"default": database_settings(given.url)},
            INSTALLED_APPS=["waltz.django", "django_app"],
            OWNED_TABLES=given.tables,
            WALTZ={
                "APPLY": lambda transaction: run_script(transaction, Actions(transaction)),
                "OWNED_MODELS": ["django_app"],
                "CLIENT": given.of_client(),
                **{name.upper(): value for name, value in given.of_database().items()},
            },
        )
        django.setup()
        call_command("migrate", verbosity=0)
        post_save.connect(after_save)
        self.client = waltz.django.client()

    def decide(self, request: Request) -> waltz.Decided[int]:
        def count_rows(decision: waltz.Decision) -> int:
            wait_at(request.gate)
            if request.query:
                with connection.cursor() as cursor:
                    cursor.execute(request.query)
            return request.conclude(decision, rows().filter(partition_id=request.partition).count())

        return waltz.django.submit(request.partition, count_rows)

    def submit(self, submission: Submission) -> waltz.Decided[int]:
        def read(decision: waltz.Decision) -> int:
            return submission.decide(decision, Reads())

        # Django closes the thread's connection at the end of a request.
        with contextlib.closing(connection):
            return waltz.django.submit(submission.partition, read, timeout=submission.timeout)

    def close(self) -> None:
        waltz.django.close()


serve(Application)
