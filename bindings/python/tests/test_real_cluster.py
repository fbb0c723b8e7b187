"""The tests of an application reach the cluster of its settings only if they say so."""

import subprocess
import sys
from pathlib import Path

import pytest

TESTS = """
import unittest

import django, sqlalchemy, waltz, waltz.django, waltz.sqlalchemy
from django.conf import settings

CLIENT = {"server": "127.0.0.1:1", "connect_timeout": 0.01}
settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "django.sqlite3"}},
    INSTALLED_APPS=["django.contrib.contenttypes", "waltz.django"],
    WALTZ={"APPLY": {"paid": lambda transaction: None}, "OWNED_MODELS": ["contenttypes"], "CLIENT": CLIENT},
)
django.setup()
engine = sqlalchemy.create_engine("sqlite:///alchemy.sqlite3")
database = waltz.sqlalchemy.Database(engine, {"paid": lambda transaction, session: None}, owned_tables=["rows"])
STARTS = waltz.django.client, waltz.sqlalchemy.Service(database, **CLIENT).start


class Test(unittest.TestCase):
    def test(self):
        for start in STARTS:
            self.assertRaisesRegex(waltz.Refused, "allow_real_cluster", start)
        waltz.testing.allow_real_cluster()
        for start in STARTS:
            self.assertRaisesRegex(waltz.WaltzError, "127.0.0.1:1", start)
"""


@pytest.mark.parametrize("runner", ["pytest", "unittest"])
def test_a_service_refuses_the_nodes_of_its_settings(tmp_path: Path, runner: str) -> None:
    (tmp_path / "test_service.py").write_text(TESTS)
    command = [sys.executable, "-m", runner, "test_service.py"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
