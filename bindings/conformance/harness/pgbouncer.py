"""Runs PgBouncer."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from waltz_testkit.daemons import Daemon, find_program


@contextlib.contextmanager
def pgbouncer(server_socket: str, mode: str) -> Iterator[str]:
    """Runs PgBouncer in front of a PostgreSQL server, and yields its Unix socket."""
    with contextlib.closing(Daemon()) as daemon:
        settings = [
            "[databases]",
            f"postgres = host={Path(server_socket).parent} user=waltz",
            "[pgbouncer]",
            "listen_addr =",
            f"unix_socket_dir = {daemon.folder}",
            "auth_type = any",
            "ignore_startup_parameters = extra_float_digits",
            f"pool_mode = {mode}",
            "default_pool_size = 50",
            # A client then gets another session for almost every transaction.
            "server_round_robin = 1",
        ]
        (daemon.folder / "pgbouncer.ini").write_text("\n".join(settings))
        daemon.start(find_program("pgbouncer"), "pgbouncer.ini", ready="process up")
        yield str(daemon.folder / ".s.PGSQL.6432")
