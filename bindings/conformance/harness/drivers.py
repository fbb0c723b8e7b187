"""The drivers under test, and the databases that each one runs on."""

import os
import sys
from dataclasses import dataclass
from pathlib import Path

_CONSUMERS = Path(__file__).parent.parent / "consumers"
_SERVERS = ("postgresql", "mysql")
_ALL = (*_SERVERS, "sqlite")
_SQLALCHEMY_HOOKS = ("before_commit", "before_flush", "after_flush_postexec", "after_insert")
_SPRING_HOOKS = ("event_listener", "synchronization")


@dataclass(frozen=True)
class Driver:
    name: str
    command: tuple[str, ...]
    dialects: tuple[str, ...]
    reuses_process: bool = False
    """A JVM starts slowly, so a restart builds a new pool, application context and client in the same process."""
    has_raw_connection: bool = True
    """Whether an application can reach the connection behind the guard."""
    aborts_on_error: bool = False
    """Whether a failed statement fails the transaction even where the database would go on."""
    prepares_strings: bool = False
    """Whether a statement without arguments is prepared too."""
    pgbouncer_mode: str = "transaction"
    """The most demanding `pool_mode` that the driver supports."""
    hooks: tuple[str, ...] = ()
    """The framework's hooks that can write, as arguments of the verb `hook`."""
    after_commit_hooks: tuple[str, ...] = ()
    """Those of `hooks` that run after the database transaction."""
    reads: tuple[str, ...] = ()
    """Which of the optional verbs `cursor`, `copy` and `call` its API offers to a decision."""
    calls_procedures: bool = False
    """The guard refuses `CALL`, and only JDBC has an escape for it."""

    @property
    def needs_session(self) -> bool:
        return self.pgbouncer_mode == "session"


def _python(
    name: str,
    dialects: tuple[str, ...],
    program: str,
    *arguments: str,
    hooks: tuple[str, ...] = (),
    after_commit_hooks: tuple[str, ...] = (),
    has_callproc: bool = False,
) -> Driver:
    command = sys.executable, str(_CONSUMERS / "python" / program), *arguments
    reads = ("cursor", "copy", "call") if has_callproc else ("cursor", "copy")
    return Driver(name, command, dialects, hooks=hooks, after_commit_hooks=after_commit_hooks, reads=reads)


def _java(name: str, dialects: tuple[str, ...], main: str, *arguments: str, hooks: tuple[str, ...] = ()) -> Driver:
    built = _CONSUMERS / "java" / "target"
    classpath = os.environ.get("WALTZ_TEST_CLASSPATH", f"{built}/classes:{built}/dependency/*")
    options = "--enable-native-access=ALL-UNNAMED", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"
    command = "java", *options, "-cp", classpath, f"conformance.{main}", *arguments
    return Driver(
        name, command, dialects, reuses_process=True, hooks=hooks, reads=("cursor", "call"), calls_procedures=True
    )


DRIVERS = [
    Driver(
        "sqlx",
        (os.environ.get("WALTZ_TEST_SQLX_CONSUMER", "conformance-sqlx"),),
        _ALL,
        has_raw_connection=False,
        aborts_on_error=True,
        prepares_strings=True,
        pgbouncer_mode="session",
    ),
    _python("sqlite3", ("sqlite",), "dbapi_consumer.py", "sqlite3"),
    _python("psycopg", ("postgresql",), "dbapi_consumer.py", "psycopg"),
    _python("psycopg2", ("postgresql",), "dbapi_consumer.py", "psycopg2", has_callproc=True),
    _python("pymysql", ("mysql",), "dbapi_consumer.py", "pymysql"),
    _python("sqlalchemy_sync", _ALL, "sqlalchemy_consumer.py", hooks=_SQLALCHEMY_HOOKS),
    _python("sqlalchemy_async", _ALL, "sqlalchemy_async_consumer.py", "asyncpg", hooks=_SQLALCHEMY_HOOKS),
    _python(
        "sqlalchemy_async_psycopg", ("postgresql",), "sqlalchemy_async_consumer.py", "psycopg", hooks=_SQLALCHEMY_HOOKS
    ),
    _python(
        "django",
        _ALL,
        "django_consumer.py",
        hooks=("on_commit", "post_save"),
        after_commit_hooks=("on_commit",),
        has_callproc=True,
    ),
    _java("jdbc", _ALL, "JdbcConsumer"),
    _java("spring_template", _ALL, "SpringConsumer", "template", hooks=_SPRING_HOOKS),
    _java("spring_jpa", _SERVERS, "SpringConsumer", "jpa", hooks=_SPRING_HOOKS),
]

SHORT_RUN = (
    "sqlx-postgresql",
    "psycopg-postgresql",
    "sqlalchemy_async-sqlite",
    "django-mysql",
    "jdbc-mysql",
    "spring_jpa-postgresql",
)
"""The pairs of a driver and a database in a short run: each language, each framework and each database."""
