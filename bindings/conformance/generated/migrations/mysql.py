"""Migrations of MariaDB and MySQL. Each definition commits at once, so only `LOCK TABLES` can hide a half-done one."""

from harness.servers import IS_MARIADB
from harness.waiting import TIMEOUT

from ..rows import COLUMNS
from ..schema import ALL_COLUMNS, Schema
from .plan import Plan, Planner, choose, copy_rows


def limit_waits(seconds: int = 1) -> str:
    """MySQL does not detect a deadlock that has both a table's metadata lock and a row lock in it."""
    return f"SET lock_wait_timeout = {seconds}, innodb_lock_wait_timeout = {seconds}"


def replace_column(schema: Schema, number: int, variant: int) -> Plan:
    """Django's `AddField`, and later `RunPython`, `RemoveField` and `RenameField`."""
    base = schema.bases[number]
    column = choose(variant, "amount", "amount", "label")
    fill = f"UPDATE {base} SET successor = {column}"
    drop = f"ALTER TABLE {base} DROP {column}"
    rename = f"ALTER TABLE {base} CHANGE successor {column} {schema.column_type(number, column)}"
    add = f"ALTER TABLE {base} ADD successor {'INTEGER' if column == 'amount' else 'VARCHAR(40)'}"
    return Plan(before=[add], change=_locked(schema, [fill, drop, rename]))


def change_type(schema: Schema, number: int, variant: int) -> Plan:
    column = choose(variant, "amount", "label")
    schema.widened.add((number, column))
    wider = schema.column_type(number, column)
    return Plan([f"ALTER TABLE {schema.bases[number]} MODIFY {column} {wider}"])


def add_and_drop_column(schema: Schema, number: int, variant: int) -> Plan:
    base = schema.bases[number]
    kind = choose(variant, "", "FIRST", "NOT NULL DEFAULT 1, ALGORITHM = COPY", "AS (tag + 1) STORED")
    return Plan([f"ALTER TABLE {base} ADD extra INTEGER {kind}"], after=[f"ALTER TABLE {base} DROP extra"])


def alter_in_place(schema: Schema, number: int, variant: int) -> Plan:
    change = choose(
        variant,
        "ADD CHECK (tag >= 0)",
        "ADD UNIQUE (part, tag)",
        "MODIFY tag INTEGER NULL",
        "ALTER amount SET DEFAULT 0",
        "MODIFY token_tag INTEGER FIRST",
        "ROW_FORMAT = COMPACT",
        "FORCE",
    )
    return Plan([f"ALTER TABLE {schema.bases[number]} {change}"])


def index(schema: Schema, number: int, variant: int) -> Plan:
    base = schema.bases[number]
    after = choose(variant, f"DROP INDEX by_slot_{schema.version} ON {base}", f"OPTIMIZE TABLE {base}")
    return Plan([f"CREATE INDEX by_slot_{schema.version} ON {base} (part, slot)"], after=[after])


def reload(schema: Schema, number: int, variant: int) -> Plan:
    base = schema.bases[number]
    empty = choose(variant, "TRUNCATE", "DELETE FROM")
    refill = [f"CREATE TEMPORARY TABLE saved AS SELECT {ALL_COLUMNS} FROM {base}", f"{empty} {base}"]
    refill += [copy_rows("saved", base), "DROP TEMPORARY TABLE saved"]
    change = [*schema.drop_triggers(number), *refill, *schema.triggers(number)]
    return Plan(before=["SET foreign_key_checks = 0", schema.new_setting()], change=_locked(schema, change))


def swap_table(schema: Schema, number: int, _: int) -> Plan | None:
    """The method of pt-online-schema-change."""
    if not _can_be_shadowed(schema, number):
        return None
    base = schema.bases[number]
    swap = f"RENAME TABLE {base} TO retired, shadow TO {base}"
    return Plan(before=_shadow(schema, number, "shadow"), change=[swap], after=["DROP TABLE retired"])


def repoint_view(schema: Schema, number: int, _: int) -> Plan | None:
    if schema.tables[number].storage != "view" or not _can_be_shadowed(schema, number):
        return None
    old = schema.bases[number]
    new = f"t{number}_rows_{schema.version}"
    before = _shadow(schema, number, new)
    schema.bases[number] = new
    return Plan(before=before, change=schema.view(number), after=[f"DROP TABLE {old}"])


def repartition(schema: Schema, number: int, variant: int) -> Plan | None:
    if schema.tables[number].storage != "partitioned":
        return None
    change = choose(
        variant, "ADD PARTITION PARTITIONS 1", "REBUILD PARTITION p0", "PARTITION BY KEY (part) PARTITIONS 3"
    )
    return Plan([f"ALTER TABLE {schema.bases[number]} {change}"])


def exchange_partition(schema: Schema, number: int, _: int) -> Plan | None:
    table = schema.tables[number]
    # MariaDB's exchange waits for its own session if that has locked a third table, as a trigger or a sequence needs.
    if table.storage != "partitioned" or table.trigger != "none" or table.key == "sequence":
        return None
    base = schema.bases[number]
    # The two tables need the same physical layout, which an instant `ALTER TABLE` changes.
    before = [f"ALTER TABLE {base} FORCE", f"CREATE TABLE spare LIKE {base}", "ALTER TABLE spare REMOVE PARTITIONING"]
    fill = copy_rows(f"{base} PARTITION (p0)", "spare")
    exchange = f"ALTER TABLE {base} EXCHANGE PARTITION p0 WITH TABLE spare"
    return Plan(before=before, change=_with_lock([base, "spare"], [fill, exchange]), after=["DROP TABLE spare"])


def replace_function(schema: Schema, _number: int, _variant: int) -> Plan | None:
    """Redirects a function to a new row. MySQL can't replace a function in one statement."""
    return Plan(before=[schema.new_setting()], change=schema.fee_definition()) if IS_MARIADB else None


def replace_trigger(schema: Schema, number: int, _: int) -> Plan | None:
    if schema.tables[number].trigger == "none":
        return None
    change = [schema.new_setting(), *schema.drop_triggers(number), *schema.triggers(number)]
    return Plan(_locked(schema, change))


def _locked(schema: Schema, statements: list[str], *others: str) -> list[str]:
    """A session with `LOCK TABLES` can use no other table, also not through a default or a trigger."""
    return _with_lock([*schema.bases, *schema.sequences(), "settings", *others], statements)


def _with_lock(tables: list[str], statements: list[str]) -> list[str]:
    """Only the wait for the lock may give way to the service. A half-done change can't start over."""
    lock = "LOCK TABLES " + ", ".join(f"{table} WRITE" for table in tables)
    return [lock, limit_waits(round(TIMEOUT)), *statements, limit_waits(), "UNLOCK TABLES"]


def _can_be_shadowed(schema: Schema, number: int) -> bool:
    """Triggers and foreign keys would stay with the old table."""
    return not (schema.drop_triggers(number) or schema.children(number) or schema.tables[number].foreign_key != "none")


def _shadow(schema: Schema, number: int, shadow: str) -> list[str]:
    """Creates a copy of a table, which triggers keep up to date."""
    base = schema.bases[number]
    actions = {
        "INSERT": f"INSERT INTO {shadow} ({ALL_COLUMNS}) VALUES ({', '.join(f'NEW.{c}' for c in COLUMNS)})",
        "UPDATE": f"UPDATE {shadow} SET {', '.join(f'{c} = NEW.{c}' for c in COLUMNS)} WHERE id = OLD.id",
        "DELETE": f"DELETE FROM {shadow} WHERE id = OLD.id",
    }
    triggers = [f"CREATE TRIGGER shadow_{on} AFTER {on} ON {base} FOR EACH ROW {do}" for on, do in actions.items()]
    return [*schema.table(number, shadow), *_locked(schema, [copy_rows(base, shadow), *triggers], shadow)]


KINDS: list[Planner] = [
    replace_column,
    change_type,
    add_and_drop_column,
    alter_in_place,
    index,
    reload,
    swap_table,
    repoint_view,
    repartition,
    exchange_partition,
    replace_function,
    replace_trigger,
]
