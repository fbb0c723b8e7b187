"""Runs the Django project in `library`, whose tables belong to the log: its tests, and its admin in a browser."""

import contextlib
import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import waltz

from .browser import Browser, chromium
from .conftest import Store

MIGRATION_WITHOUT_USING = """
from django.db import migrations, models

def extend_loans(apps, editor):
    apps.get_model("library", "Loan").objects.update(days=models.F("days") + 7)

class Migration(migrations.Migration):
    dependencies = [("library", "0001_initial")]
    operations = [migrations.RunPython(extend_loans)]
"""


class Project:
    def __init__(self, databases: dict[str, Any], **variables: str) -> None:
        variables |= {"DJANGO_SETTINGS_MODULE": "library.settings", "DATABASES": json.dumps(databases)}
        self._options: dict[str, Any] = {"cwd": Path(__file__).parent, "env": os.environ | variables}

    def manage(self, command: str, exit_code: int = 0) -> str:
        arguments = [sys.executable, "-m", "django", *command.split()]
        done = subprocess.run(arguments, capture_output=True, text=True, timeout=300, check=False, **self._options)
        assert done.returncode == exit_code, done.stdout + done.stderr
        return done.stdout + done.stderr

    @contextlib.contextmanager
    def serving(self, until: Callable[[Callable[[], object]], None]) -> Iterator[str]:
        with socket.create_server(("127.0.0.1", 0)) as unused:
            address = unused.getsockname()

        def is_listening() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(address) == 0

        command = [sys.executable, "-m", "django", "runserver", "--noreload", "--insecure", str(address[1])]
        with subprocess.Popen(command, **self._options) as server:
            try:
                until(is_listening)
                yield f"http://127.0.0.1:{address[1]}"
            finally:
                server.kill()


def sqlite_file(path: Path | str) -> dict[str, Any]:
    # By default, Django's transactions fail at once if they begin to write while Waltz does.
    options = {"transaction_mode": "IMMEDIATE"}
    return {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": str(path),
        "OPTIONS": options,
        "TEST": {"NAME": f"{path}.test"},
    }


@pytest.mark.parametrize("store", ["sqlite", "postgres"], indirect=True)
def test_the_projects_own_tests_pass(store: Store) -> None:
    database = sqlite_file(store.name)
    if url := store.url:
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": url.path[1:], "TEST": {"NAME": store.name}}
        database |= {"USER": url.username, "HOST": url.hostname, "PORT": url.port, "ATOMIC_REQUESTS": True}
    assert "Ran 11 tests" in Project({"default": database}).manage("test library --noinput")


def test_migrating_a_copy_does_not_repeat_a_data_migration_on_the_serving_tables(tmp_path: Path) -> None:
    (tmp_path / "fines/migrations").mkdir(parents=True)
    (tmp_path / "fines/migrations/__init__.py").touch()
    (tmp_path / "fines/migrations/0001_initial.py").write_text(MIGRATION_WITHOUT_USING)
    (tmp_path / "with_fines.py").write_text("from library.settings import *\nINSTALLED_APPS.append('fines')\n")
    project = Project({alias: sqlite_file(tmp_path / alias) for alias in ("default", "copy")})
    migrate = f"migrate --settings with_fines --pythonpath {tmp_path}"
    project.manage(migrate)
    assert "in the database 'default': let its queries use" in project.manage(f"{migrate} --database copy", exit_code=1)


def test_what_a_staff_member_does_in_a_browser_can_be_rebuilt(node: str, tmp_path: Path, until: Any) -> None:
    databases = {alias: sqlite_file(tmp_path / alias) for alias in ("default", "copy")}
    project = Project(databases, WALTZ_CLIENT_SERVER=node, DJANGO_SUPERUSER_PASSWORD="secret")
    project.manage("migrate")
    project.manage("createsuperuser --noinput --username ada --email ada@example.com")
    with waltz.connect(node) as log, chromium(tmp_path / "profile") as browser, project.serving(until) as site:
        browser.open(f"{site}/admin/")
        browser.fill(username="ada", password="secret")
        browser.follow("[type=submit]")
        edit_books(browser, f"{site}/admin/library/book")
        log.append(0, '"1"', event="lent", append_locks=[waltz.Lock("book", "1")])
        until(lambda: "1 loan" in browser.open(f"{site}/admin/library/loan/"))
        renew_loan(browser, f"{site}/admin/library")
        events = [transaction.event for transaction in log.feed(0, until_now=True)]
    assert events == ["book-saved", "book-saved", "book-saved", "book-deleted", "lent", "renewed"]

    project.manage("migrate --database copy")
    comparison = project.manage("waltz_rebuild copy --database copy --compare")
    assert "the copy is equal: 3 rows in 5 tables" in comparison
    assert "auth_user (not owned)" in comparison.partition("not compared")[2]


def edit_books(browser: Browser, books: str) -> None:
    for isbn, title in ("1", "Ema"), ("2", "Ulysses"):
        browser.open(f"{books}/add/")
        browser.fill(isbn=isbn, title=title)
        assert "was added successfully" in browser.follow("[name=_save]")
        assert browser.has(f"#result_list a[href$='/{isbn}/change/']")

    browser.open(f"{books}/1/change/")
    browser.fill(isbn="3", title="Emma")
    assert "a book keeps its ISBN" in browser.follow("[name=_save]")
    assert browser.has(".field-isbn .errorlist") and browser.value_of("title") == "Emma"
    browser.fill(isbn="1")
    assert "was changed successfully" in browser.follow("[name=_save]")

    browser.open(f"{books}/2/change/")
    browser.follow(".deletelink")
    assert "was deleted successfully" in browser.follow("#content [type=submit]")
    assert not browser.has("#result_list a[href$='/2/change/']")


def renew_loan(browser: Browser, library: str) -> None:
    for answer in "Done for 1 loan.", "It was renewed before.":
        browser.click(".action-select")
        browser.fill(action="renew")
        assert answer in browser.follow("[name=index]")

    # A loan is read-only on its own page and as an inline.
    assert not browser.has(".object-tools .addlink")
    assert "28" in browser.follow("#result_list th a[href$='/change/']")
    assert not browser.has("[name=days], [name=_save], .deletelink")
    assert "28" in browser.open(f"{library}/book/1/change/")
    assert not browser.has("[name$=-days], [name$=-DELETE]")
    assert "Renew for two weeks" in browser.open(f"{library}/loan/1/history/")
