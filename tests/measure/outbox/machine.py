"""Starts the servers of the comparison: Debian's PostgreSQL with room for more connections, and three nodes."""

import contextlib
import os
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
from instance import ACCOUNTS


def connect(port: int, database: str, **options: Any) -> psycopg.Connection[Any]:
    return psycopg.connect(host="127.0.0.1", port=port, user="postgres", dbname=database, **options)


@dataclass
class Postgres:
    port: int
    log: Path

    @classmethod
    @contextlib.contextmanager
    def start(cls, folder: Path, name: str = "postgres", primary: "Postgres | None" = None) -> Iterator["Postgres"]:
        """Starts a server, or a standby of `primary`."""
        tools = max(Path("/usr/lib/postgresql").glob("*/bin"))
        # PostgreSQL refuses to run as root.
        user = "postgres" if os.getuid() == 0 else None

        def run(tool: str, *arguments: str) -> None:
            command = [f"{tools}/{tool}", "-D", f"{folder}/{name}", *arguments]
            subprocess.run(command, stdout=subprocess.DEVNULL, cwd="/", check=True, user=user)

        if user:
            shutil.chown(folder, user)
        with socket.create_server(("127.0.0.1", 0)) as free:
            postgres = cls(free.getsockname()[1], folder / f"{name}.log")
        if primary:
            run("pg_basebackup", "-R", "-c", "fast", "-h", "127.0.0.1", "-p", str(primary.port), "-U", "postgres")
        else:
            run("initdb", "-A", "trust", "-U", "postgres")
        run("pg_ctl", "-l", str(postgres.log), "-o", f"-p {postgres.port} -k {folder} -h 127.0.0.1 -N 150", "start")
        try:
            yield postgres
        finally:
            run("pg_ctl", "-m", "immediate", "stop")

    @classmethod
    @contextlib.contextmanager
    def start_quorum(cls, folder: Path) -> Iterator["Postgres"]:
        """Yields a primary whose commits wait until one of two standbys has them on disk."""
        with cls.start(folder, "primary") as primary:
            primary._administer("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'", "SELECT pg_reload_conf()")
            with cls.start(folder, "standby1", primary), cls.start(folder, "standby2", primary):
                primary._await_quorum()
                yield primary

    def create(self, database: str) -> None:
        self._administer(f"DROP DATABASE IF EXISTS {database} WITH (FORCE)", f"CREATE DATABASE {database}")
        with connect(self.port, database) as rows:
            rows.execute("CREATE TABLE accounts (id int PRIMARY KEY, cents bigint NOT NULL)")
            rows.execute("CREATE TABLE outbox (id bigserial PRIMARY KEY, event text NOT NULL)")
            rows.execute("CREATE TABLE waltz_marks (partition_id bigint PRIMARY KEY, next_id bigint, log_id text)")
            # The last two accounts belong to the second writer.
            rows.execute("INSERT INTO accounts SELECT id, 1000000 FROM generate_series(0, %s) id", (ACCOUNTS + 2,))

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
    addresses: list[str] = []
    with contextlib.ExitStack() as nodes:
        for number in (1, 2, 3):
            place = [f"--coordinator={addresses[0]}"] if addresses else [f"--partitions={partitions}", "--replicas=3"]
            command = [str(program), "serve", "--listen=0", f"--node={number}", f"--data={folder}/{number}", *place]
            node = nodes.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
            nodes.callback(node.kill)
            assert node.stdout is not None
            addresses += re.findall(r"127\.0\.0\.1:\d+", node.stdout.readline().decode())[:1]
        yield ",".join(addresses)
