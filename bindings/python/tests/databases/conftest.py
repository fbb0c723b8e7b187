"""Empty databases: SQLite, and the servers that WALTZ_TEST_POSTGRES and WALTZ_TEST_MARIADB name.

Waltz reacts to every change of PostgreSQL's catalog, so each process of pytest-xdist needs a server of its own.
WALTZ_TEST_POSTGRES then has one URL for each process, separated by spaces.
"""

import contextlib
import os
import sqlite3
import uuid
from dataclasses import dataclass
from urllib.parse import SplitResult, urlsplit

import psycopg
import pymysql
import pytest

from .layers import Layer

# No test needs the system's certificates, but PyMySQL would load all of them for each connection.
os.environ["SSL_CERT_FILE"] = os.devnull


@dataclass
class Store:
    kind: str
    name: str
    """The file, the PostgreSQL schema or the MariaDB database."""
    url: SplitResult | None = None

    def connect(self, **options):
        if self.kind == "sqlite":
            return sqlite3.connect(self.name, **options)
        if self.kind == "postgres":
            return psycopg.connect(self.conninfo, **options)
        server = {"user": self.url.username, "host": self.url.hostname, "port": self.url.port}
        return pymysql.connect(**{**server, "database": self.name, **options})

    @property
    def conninfo(self):
        options = f"-c search_path={self.name}"
        return psycopg.conninfo.make_conninfo(self.url.geturl(), options=options, application_name=self.name)

    def execute(self, *statements, **options):
        """Commits the statements on a new connection, and returns the rows of the last one."""
        with contextlib.closing(self.connect(**options)) as connection:
            cursor = connection.cursor()
            for statement in statements:
                cursor.execute(statement)
            rows = [tuple(row) for row in cursor.fetchall()] if cursor.description else None
            connection.commit()
        return rows

    def tables(self):
        """The names of the application's tables."""
        query = f"SELECT table_name FROM information_schema.tables WHERE table_schema = '{self.name}'"
        rows = self.execute("SELECT name FROM sqlite_master WHERE type = 'table'" if self.kind == "sqlite" else query)
        return [name for (name,) in rows if not name.startswith(("waltz_", "django_", "sqlite_"))]

    def sessions(self, column="pid"):
        """Selects from the other PostgreSQL sessions that have this store's name as their `application_name`."""
        others = f"application_name = '{self.name}' AND pid <> pg_backend_pid()"
        return self.execute(f"SELECT {column} FROM pg_stat_activity WHERE {others}")

    def end_sessions(self):
        """Does to those sessions what a restart of PostgreSQL does."""
        self.sessions("pg_terminate_backend(pid, 10000)")


@pytest.fixture(autouse=True)
def forget_owned_tables(monkeypatch):
    """A declaration lasts until its engine is collected, and the engines of all tests with a `creator` look alike."""
    monkeypatch.setattr("waltz.sqlalchemy._write_guard._declarations", ())


@pytest.fixture
def new_store(tmp_path):
    process = int(os.environ.get("PYTEST_XDIST_WORKER", "0").removeprefix("gw"))

    def create(kind):
        name = f"test_{uuid.uuid4().hex}"
        if kind == "sqlite":
            return Store(kind, str(tmp_path / name))
        urls = os.environ.get(f"WALTZ_TEST_{kind.upper()}", "").split() or pytest.skip("no server is named")
        store = Store(kind, name, urlsplit(urls[process if kind == "postgres" else 0]))
        if kind == "postgres":
            store.execute(f"CREATE SCHEMA {name}")
        else:
            store.execute(f"CREATE DATABASE {name}", database=None)
        return store

    return create


@pytest.fixture(params=["sqlite", "postgres", "mariadb"])
def store(request, new_store):
    return new_store(request.param)


@pytest.fixture
def sqlite(new_store):
    return new_store("sqlite")


@pytest.fixture
def postgres(new_store):
    return new_store("postgres")


@pytest.fixture
def mariadb(new_store):
    return new_store("mariadb")


@pytest.fixture
def transactions(client):
    """Three committed transactions of partition 0, with the data "a", "b" and "c"."""
    return [client.fetch(0, client.append(0, data)) for data in "abc"]


@pytest.fixture
def new_layer(cluster):
    with contextlib.ExitStack() as at_end:
        yield lambda name, store, **options: Layer(name, store, cluster, at_end, **options)
