"""Schema migrations that rewrite a table, and leave its rows as they were."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass

from .databases import Database


@dataclass(frozen=True)
class Migration:
    """In the statements, `{table}` stands for the table, and `{type}` for a new type of its column `partition_id`."""

    begin: tuple[str, ...]
    finish: tuple[str, ...]
    holds_lock: bool = True
    """Whether the table is locked between `begin` and `finish`."""
    is_atomic: bool = True
    """Whether it is safe under load. Otherwise it commits a state in which rows are missing, or it loses writes."""

    @contextlib.contextmanager
    def held(self, database: Database, table: str) -> Iterator[None]:
        """Begins the migration, and finishes it after the block."""
        names = {"table": table, "type": _other_type(database, table)}
        for statement in self.begin:
            database.execute(statement.format_map(names))
        try:
            yield
        finally:
            for statement in self.finish:
                database.execute(statement.format_map(names))

    def run(self, database: Database, table: str) -> None:
        with self.held(database, table):
            pass


def _other_type(database: Database, table: str) -> str:
    column = f"table_name = '{table}' AND column_name = 'partition_id' AND data_type = 'bigint'"
    is_big = database.dialect != "sqlite" and database.execute(
        f"SELECT 1 FROM information_schema.columns WHERE {column}"
    )
    return "INTEGER" if is_big else "BIGINT"


_SAVE = "CREATE TEMPORARY TABLE saved AS SELECT * FROM {table}"
_RELOAD = "INSERT INTO {table} SELECT * FROM saved", "DROP TABLE saved"
_FILL_SHADOW = "INSERT INTO shadow SELECT * FROM {table}"
_DROP_TOKEN = "ALTER TABLE {table} DROP COLUMN token"
# MySQL commits each definition at once, so only an explicit lock can hold a migration open.
_MYSQL_LOCK = ("LOCK TABLES {table} WRITE",)
_MYSQL_SWAP = _FILL_SHADOW, "RENAME TABLE {table} TO retired, shadow TO {table}", "DROP TABLE retired"

MIGRATIONS = {
    "postgresql": {
        "alter_type": Migration(("BEGIN", "ALTER TABLE {table} ALTER partition_id TYPE {type}"), ("COMMIT",)),
        "volatile_default": Migration(
            ("BEGIN", "ALTER TABLE {table} ADD token FLOAT DEFAULT random()"), (_DROP_TOKEN, "COMMIT")
        ),
        "reload": Migration(("BEGIN", "LOCK {table}", _SAVE, "TRUNCATE {table}"), (*_RELOAD, "COMMIT")),
        "swap": Migration(
            ("CREATE TABLE shadow (LIKE {table} INCLUDING ALL)", "BEGIN", "LOCK {table}", _FILL_SHADOW),
            ("DROP TABLE {table}", "ALTER TABLE shadow RENAME TO {table}", "COMMIT"),
        ),
    },
    "mysql": {
        "alter_type": Migration(
            _MYSQL_LOCK, ("ALTER TABLE {table} MODIFY partition_id {type} NOT NULL", "UNLOCK TABLES")
        ),
        "volatile_default": Migration(
            _MYSQL_LOCK,
            ("ALTER TABLE {table} ADD token DATETIME DEFAULT NOW(), ALGORITHM = COPY", _DROP_TOKEN, "UNLOCK TABLES"),
        ),
        "reload": Migration(_MYSQL_LOCK, (_SAVE, "TRUNCATE {table}", *_RELOAD, "UNLOCK TABLES"), is_atomic=False),
        "swap": Migration(("CREATE TABLE shadow LIKE {table}",), _MYSQL_SWAP, holds_lock=False, is_atomic=False),
    },
    "sqlite": {
        "drop_column": Migration(("BEGIN IMMEDIATE", "ALTER TABLE {table} ADD token FLOAT"), (_DROP_TOKEN, "COMMIT")),
        "reload": Migration(("BEGIN IMMEDIATE", _SAVE, "DELETE FROM {table}"), (*_RELOAD, "COMMIT")),
    },
}
