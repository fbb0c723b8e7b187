"""The drivers under test, and the databases that each one runs on."""

import os
import sys
from dataclasses import dataclass
from pathlib import Path

_CONSUMERS = Path(__file__).parent.parent / "consumers"
_SERVERS = ("postgresql", "mysql")
_ALL = (*_SERVERS, "sqlite")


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


def _python(name: str, dialects: tuple[str, ...], program: str, *arguments: str) -> Driver:
    return Driver(name, (sys.executable, str(_CONSUMERS / "python" / program), *arguments), dialects)


def _java(name: str, dialects: tuple[str, ...], main_class: str, *arguments: str) -> Driver:
    built = _CONSUMERS / "java" / "target"
    classpath = os.environ.get("WALTZ_TEST_CLASSPATH", f"{built}/classes:{built}/dependency/*")
    options = "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-cp", classpath
    return Driver(name, ("java", *options, f"conformance.{main_class}", *arguments), dialects, reuses_process=True)


DRIVERS = [
    Driver(
        "sqlx",
        (os.environ.get("WALTZ_TEST_SQLX_CONSUMER", "conformance-sqlx"),),
        _ALL,
        has_raw_connection=False,
        aborts_on_error=True,
    ),
    _python("sqlite3", ("sqlite",), "dbapi_consumer.py", "sqlite3"),
    _python("psycopg", ("postgresql",), "dbapi_consumer.py", "psycopg"),
    _python("psycopg2", ("postgresql",), "dbapi_consumer.py", "psycopg2"),
    _python("pymysql", ("mysql",), "dbapi_consumer.py", "pymysql"),
    _python("sqlalchemy_sync", _ALL, "sqlalchemy_consumer.py"),
    _python("sqlalchemy_async", _ALL, "sqlalchemy_async_consumer.py", "asyncpg"),
    _python("sqlalchemy_async_psycopg", ("postgresql",), "sqlalchemy_async_consumer.py", "psycopg"),
    _python("django", _ALL, "django_consumer.py"),
    _java("jdbc", _ALL, "JdbcConsumer"),
    _java("spring_template", _ALL, "SpringConsumer", "template"),
    _java("spring_jpa", _SERVERS, "SpringConsumer", "jpa"),
]
