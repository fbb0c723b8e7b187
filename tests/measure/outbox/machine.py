"""Starts the servers of the comparison: Debian's PostgreSQL with room for more connections, and three nodes."""

import contextlib
import os
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
from instance import ACCOUNTS

import waltz_testkit.postgres
from waltz_testkit.nodes import addresses_of, three_nodes

CENTS = 1_000_000_000
"""The opening balance, which no measurement uses up."""


def connect(port: int, database: str, **options: Any) -> psycopg.Connection[Any]:
    return psycopg.connect(host="127.0.0.1", port=port, user="postgres", dbname=database, **options)


class Postgres(waltz_testkit.postgres.Postgres):
    """A server that syncs and listens on TCP, as in production. With a `primary`, it is a streaming standby."""

    def __init__(self, primary: Postgres | None = None) -> None:
        super().__init__(
            user="postgres", has_tcp=True, is_durable=True, max_connections=250, primary=primary, follows_primary=True
        )

    def __enter__(self) -> Postgres:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    @classmethod
    @contextlib.contextmanager
    def with_quorum(cls) -> Iterator[Postgres]:
        """Yields a primary whose commits wait until one of two standbys has them on disk."""
        with cls() as primary:
            primary._administer("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'", "SELECT pg_reload_conf()")
            with cls(primary), cls(primary):
                primary._await_quorum()
                yield primary

    def create(self, database: str, accounts: int = ACCOUNTS, cents: int = CENTS) -> None:
        self._administer(f"DROP DATABASE IF EXISTS {database} WITH (FORCE)", f"CREATE DATABASE {database}")
        with connect(self.port, database) as rows:
            rows.execute("CREATE TABLE accounts (id int PRIMARY KEY, cents bigint NOT NULL)")
            rows.execute("CREATE TABLE outbox (id bigserial PRIMARY KEY, event text NOT NULL)")
            rows.execute("CREATE TABLE waltz_marks (partition_id bigint PRIMARY KEY, next_id bigint, log_id text)")
            # The last two accounts belong to the second writer.
            rows.execute("INSERT INTO accounts SELECT id, %s FROM generate_series(0, %s) id", (cents, accounts + 2))
            rows.execute("ANALYZE accounts")

    def accounts(self, database: str) -> list[Any]:
        with connect(self.port, database) as rows:
            return rows.execute("SELECT * FROM accounts ORDER BY id").fetchall()

    @contextlib.contextmanager
    def logging_statements(self) -> Iterator[list[str]]:
        """Yields a list, which afterwards has the text of each round trip."""
        texts: list[str] = []
        self._administer("ALTER SYSTEM SET log_statement = 'all'", "SELECT pg_reload_conf()")
        with self.log.open() as log:
            log.seek(0, os.SEEK_END)
            yield texts
            texts += re.findall(r"LOG:  (?:statement|execute [^:]*): (.*)", log.read())
        self._administer("ALTER SYSTEM RESET log_statement", "SELECT pg_reload_conf()")

    def _await_quorum(self) -> None:
        deadline = time.monotonic() + 60
        with connect(self.port, "postgres", autocommit=True) as connection:
            while connection.execute("SELECT sync_state FROM pg_stat_replication").fetchall() != [("quorum",)] * 2:
                assert time.monotonic() < deadline, "the standbys have not connected to the primary"
                time.sleep(0.05)

    def _administer(self, *statements: str) -> None:
        with connect(self.port, "postgres", autocommit=True) as connection:
            for statement in statements:
                connection.execute(statement)


@contextlib.contextmanager
def cluster(program: Path, folder: Path, partitions: int) -> Iterator[str]:
    """Yields the addresses of three nodes."""
    with three_nodes(program, folder, f"--partitions={partitions}") as nodes:
        yield addresses_of(nodes)


def create_log(program: Path, nodes: str, name: str) -> None:
    command = [str(program), "admin", "log", "create", name, "--partitions=1", "--replicas=3", f"--server={nodes}"]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
