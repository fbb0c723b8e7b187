"""Runs a PostgreSQL server or standby: Debian's newest, or the one in the folder WALTZ_TEST_POSTGRES_BIN."""

import os
import signal
import socket
from pathlib import Path

from .daemons import Daemon, find_program


class Postgres(Daemon):
    """A server that trusts every connection, and is ready when the constructor returns.

    By default it listens only on a Unix socket in its folder, and does not sync. That suffices for tests, in which only
    processes crash. Measurements set `has_tcp` and `is_durable`.

    With a `primary`, it is a read-only standby that has all commits so far. It receives later commits only if
    `follows_primary` is set.
    """

    def __init__(
        self,
        *,
        user: str = "waltz",
        has_tcp: bool = False,
        is_durable: bool = False,
        max_connections: int = 200,
        primary: Postgres | None = None,
        follows_primary: bool = False,
    ) -> None:
        super().__init__()
        self.host: str = "127.0.0.1" if has_tcp else str(self.folder)
        # Without TCP, the port is only a part of the socket's name.
        self.port: int = _free_port() if has_tcp else 5432
        self.socket = str(self.folder / f".s.PGSQL.{self.port}")

        options = ["--pgdata=data", f"--username={user}"]
        if not is_durable:
            options.append("--no-sync")
        if primary:
            options += [f"--host={primary.host}", f"--port={primary.port}", "--checkpoint=fast"]
            if follows_primary:
                options.append("--write-recovery-conf")
            self.prepare(_program("pg_basebackup"), *options)
            self.prepare("touch", "data/standby.signal")
        else:
            self.prepare(_program("initdb"), *options, "--auth=trust", "--encoding=UTF8", "--locale=C")

        settings = [
            f"--port={self.port}",
            f"--listen_addresses={self.host if has_tcp else ''}",
            f"--max_connections={max_connections}",
        ]
        if not is_durable:
            settings += ["--fsync=off", "--waltz.disposable_keys=on"]
        command = _program("postgres"), "-D", "data", "-k", str(self.folder), *settings
        self.start("env", f"LOCPATH={self.folder}", *command, ready="ready to accept", end=signal.SIGQUIT)

    def add_locale(self, language: str) -> str:
        """Compiles a locale such as `de_DE` for this server, and returns its name. It needs Debian's `locales`."""
        name = f"{language}.UTF-8"
        if not (self.folder / name).exists():
            self.prepare(find_program("localedef"), f"--inputfile={language}", "--charmap=UTF-8", f"./{name}")
        return name


def _program(name: str) -> str:
    if folder := os.environ.get("WALTZ_TEST_POSTGRES_BIN"):
        return f"{folder}/{name}"
    return find_program(name, *sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True))


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port: int = listener.getsockname()[1]
        return port
