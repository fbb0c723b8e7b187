"""Database servers and their standbys. They listen on Unix sockets, and don't sync, since only processes crash."""

import abc
import atexit
import contextlib
import functools
import itertools
import os
from pathlib import Path
from typing import Any

import psycopg
import pymysql

from waltz_testkit.daemons import Daemon, find_program
from waltz_testkit.postgres import Postgres

from .proxy import Decoder, MySqlDecoder, PostgresDecoder, Proxy
from .waiting import TIMEOUT

_MYSQL_BIN = os.environ.get("WALTZ_TEST_MYSQL_BIN")
IS_MARIADB = not _MYSQL_BIN


def execute(connection: Any, statement: str) -> list[tuple[Any, ...]]:
    with contextlib.closing(connection.cursor()) as cursor:
        cursor.execute(statement)
        return [tuple(row) for row in cursor.fetchall()] if cursor.description else []


class Server(Daemon, abc.ABC):
    socket: str
    decoder: type[Decoder]

    @abc.abstractmethod
    def connect(self) -> Any:
        """An administrator's connection to the application's database, in autocommit mode."""

    @abc.abstractmethod
    def url_at(self, port: int) -> str:
        """The URL for an application, through a proxy on this port."""

    @abc.abstractmethod
    def start_standby(self) -> Server:
        """Starts a read-only standby that has all commits so far, and receives no more."""

    @abc.abstractmethod
    def promote(self) -> None: ...

    def execute(self, statement: str) -> list[tuple[Any, ...]]:
        with contextlib.closing(self.connect()) as connection:
            return execute(connection, statement)


class PostgresServer(Postgres, Server):
    decoder = PostgresDecoder

    def connect(self) -> Any:
        place = f"host={self.folder} port=5432 user=waltz dbname=postgres options=--lock_timeout={TIMEOUT:.0f}s"
        return psycopg.connect(place, autocommit=True, prepare_threshold=None)

    def url_at(self, port: int) -> str:
        return f"postgresql://waltz@127.0.0.1:{port}/postgres"

    def start_standby(self) -> Server:
        return PostgresServer(primary=self)

    def promote(self) -> None:
        assert self.execute("SELECT pg_promote()") == [(True,)]


def _mysql_options(folder: Path) -> list[str]:
    options = ["--no-defaults", f"--datadir={folder}/data", f"--tmpdir={folder}"]
    options += ["--innodb-flush-log-at-trx-commit=2", "--innodb-flush-method=nosync", "--sync-binlog=0"]
    # TLS is off, because the proxy reads the statements.
    if IS_MARIADB:
        return [*options, "--innodb-log-file-size=8M", "--skip-ssl"]
    return [*options, "--innodb-redo-log-capacity=8M", "--tls-version=", "--auto-generate-certs=OFF"]


@functools.cache
def _empty_mysql_data() -> Path:
    """A data folder for servers to copy, since creating one takes seconds."""
    template = Daemon()
    atexit.register(template.close)
    options = _mysql_options(template.folder)
    if IS_MARIADB:
        accounts = "--auth-root-authentication-method=normal", "--skip-test-db"
        template.prepare(find_program("mariadb-install-db"), *options, *accounts)
    else:
        template.prepare(f"{_MYSQL_BIN}/mysqld", *options, "--initialize-insecure")
        # Each server needs a UUID of its own.
        (template.folder / "data/auto.cnf").unlink()
    return template.folder / "data"


class MySqlServer(Server):
    """MariaDB, or the MySQL that WALTZ_TEST_MYSQL_BIN names."""

    decoder = MySqlDecoder
    _ids = itertools.count(1)

    def __init__(self, primary: Server | None = None) -> None:
        super().__init__()
        self.socket = str(self.folder / "socket")
        self._initialize_and_start()
        with pymysql.connect(unix_socket=self.socket, user="root", autocommit=True) as connection:
            if primary:
                self._replicate(primary, connection)
            else:
                execute(connection, "CREATE DATABASE conformance")
                # `read_only` does not apply to root, so the consumers get an ordinary account.
                execute(connection, "CREATE USER waltz@localhost")
                execute(connection, "GRANT ALL ON conformance.* TO waltz@localhost")

    def connect(self) -> Any:
        connection = pymysql.connect(unix_socket=self.socket, user="root", database="conformance", autocommit=True)
        execute(connection, f"SET lock_wait_timeout = {TIMEOUT:.0f}")
        execute(connection, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
        return connection

    def url_at(self, port: int) -> str:
        return f"mysql://waltz@127.0.0.1:{port}/conformance"

    def start_standby(self) -> Server:
        return MySqlServer(primary=self)

    def promote(self) -> None:
        self.execute("RESET REPLICA ALL")
        self.execute("SET GLOBAL read_only = OFF")

    def _initialize_and_start(self) -> None:
        self.prepare("cp", "-R", str(_empty_mysql_data()), "data")
        options = _mysql_options(self.folder)
        if IS_MARIADB:
            command = [find_program("mariadbd"), *options, "--log-slave-updates", "--binlog-format=ROW"]
        else:
            command = [f"{_MYSQL_BIN}/mysqld", *options, "--loose-mysqlx=OFF"]
        command += ["--log-bin=binlog", f"--server-id={next(self._ids)}", "--log-bin-trust-function-creators"]
        self.start(*command, "--skip-networking", f"--socket={self.socket}", ready="ready for connections")

    def _replicate(self, primary: Server, connection: Any) -> None:
        """Replays the primary's whole binary log. Replication needs TCP, so it goes through a proxy."""
        change, source, log = ("MASTER",) * 3 if IS_MARIADB else ("REPLICATION SOURCE", "SOURCE", "BINARY LOG")
        execute(connection, "SET GLOBAL read_only = ON")
        with contextlib.closing(Proxy(primary.socket, self.decoder)) as link:
            settings = "HOST = '127.0.0.1'", f"PORT = {link.port}", "USER = 'root'", "SSL = 0"
            execute(connection, f"CHANGE {change} TO " + ", ".join(f"{source}_{setting}" for setting in settings))
            execute(connection, "START REPLICA")
            [(file, position, *_)] = primary.execute(f"SHOW {log} STATUS")
            # The binary log has the work of all earlier scenarios.
            [(waited,)] = execute(connection, f"SELECT {source}_POS_WAIT('{file}', {position}, {5 * TIMEOUT:.0f})")
            assert waited not in (None, -1), execute(connection, "SHOW REPLICA STATUS")
            execute(connection, "STOP REPLICA")
