"""Migrations of PostgreSQL. The search path has the schemas `public` and `back`."""

from dataclasses import replace

from ..case import COMMON
from ..schema import ALL_COLUMNS, Schema
from .plan import Plan, Planner, choose, copy_rows, move_rows


def replace_column(schema: Schema, number: int, variant: int) -> Plan:
    """Django's `AddField`, and later `RunPython`, `RemoveField` and `RenameField`."""
    base = schema.bases[number]
    column = choose(variant, "amount", "amount", "label")
    swap = [
        f"UPDATE {base} SET successor = {column}",
        f"ALTER TABLE {base} DROP {column}",
        f"ALTER TABLE {base} RENAME successor TO {column}",
    ]
    add = f"ALTER TABLE {base} ADD successor {schema.column_type(number, column, 'successor')}"
    return Plan(before=[add], change=_locked(number, *_without_view(schema, number, swap)))


def change_type(schema: Schema, number: int, variant: int) -> Plan:
    """Only the change of `amount` rewrites the table."""
    column = choose(variant, "amount", "label")
    schema.widened.add((number, column))
    alter = (
        f"ALTER TABLE {schema.bases[number]} ALTER {column} TYPE {'BIGINT' if column == 'amount' else 'VARCHAR(60)'}"
    )
    return Plan(_locked(number, *_without_view(schema, number, [alter])))


def add_and_drop_column(schema: Schema, number: int, variant: int) -> Plan:
    base = schema.bases[number]
    kind = choose(variant, "", "NOT NULL DEFAULT 1", "DEFAULT random()", "GENERATED ALWAYS AS (tag + 1) STORED")
    return Plan(_locked(number, f"ALTER TABLE {base} ADD extra FLOAT {kind}"), after=[f"ALTER TABLE {base} DROP extra"])


def alter_in_place(schema: Schema, number: int, variant: int) -> Plan:
    """Changes of constraints, defaults and storage, each with the lock that PostgreSQL chooses."""
    change = choose(
        variant,
        "ADD CHECK (tag >= 0)",
        "ADD UNIQUE (part, tag)",
        "ALTER tag DROP NOT NULL",
        "ALTER amount SET DEFAULT 0",
        "ALTER label SET STATISTICS 50",
        "ALTER label SET STORAGE MAIN",
        "REPLICA IDENTITY FULL",
        "ENABLE ROW LEVEL SECURITY",
    )
    return Plan(_transaction(f"ALTER TABLE {schema.bases[number]} {change}"))


def index(schema: Schema, number: int, variant: int) -> Plan:
    base = schema.bases[number]
    name = f"by_slot_{schema.version}"
    create = f"CREATE INDEX {name} ON {base} (part, slot)"
    if schema.tables[number].storage == "partitioned":
        return Plan([create])
    rewrite = choose(variant, f"CLUSTER {base} USING {name}", f"VACUUM FULL {base}", f"REINDEX TABLE {base}")
    return Plan(before=[create], change=[rewrite], after=[f"DROP INDEX {name}"])


def reload(schema: Schema, number: int, variant: int) -> Plan:
    base = schema.bases[number]
    save = f"CREATE TEMPORARY TABLE saved ON COMMIT DROP AS SELECT {ALL_COLUMNS} FROM {base}"
    empty = "DELETE FROM" if schema.children(number) else choose(variant, "TRUNCATE", "DELETE FROM")
    return Plan(_locked(number, save, f"{empty} {base}", copy_rows("saved", base)))


def swap_table(schema: Schema, number: int, variant: int) -> Plan:
    """Moves the rows into a table that then takes the name. It may also begin or end the partitioning."""
    table = schema.tables[number]
    if variant % 3 == 0 and table.storage != "view" and not schema.children(number):
        schema.tables[number] = replace(table, storage="partitioned" if table.storage == "plain" else "plain")
    base = schema.bases[number]
    successor = f"successor_{schema.version}"
    retire = choose(variant, f"DROP TABLE {base} CASCADE", f"ALTER TABLE {base} RENAME TO retired_{schema.version}")
    swap = [*move_rows(base, successor), retire, f"ALTER TABLE {successor} RENAME TO {base}"]
    return Plan(before=schema.table(number, successor), change=_locked(number, *swap, *_reattach(schema, number)))


def repoint_view(schema: Schema, number: int, variant: int) -> Plan | None:
    if schema.tables[number].storage != "view":
        return None
    old = schema.bases[number]
    new = schema.bases[number] = f"t{number}_rows_{schema.version}"
    change = _locked(number, *move_rows(old, new), *_reattach(schema, number))
    return Plan(before=schema.table(number, new), change=change, after=[f"DROP TABLE {old}"] if variant % 2 else [])


def hide_behind_view(schema: Schema, number: int, _: int) -> Plan | None:
    """Renames a table, and leaves a view for the code that still uses the old name."""
    if schema.tables[number].storage != "plain" or schema.children(number):
        return None
    schema.tables[number] = replace(schema.tables[number], storage="view")
    base = schema.bases[number] = f"t{number}_rows"
    return Plan(_locked(number, f"ALTER TABLE t{number} RENAME TO {base}", *schema.view(number)))


def attach_or_detach(schema: Schema, number: int, variant: int) -> Plan | None:
    """Moves rows between the default partition and a partition of their own."""
    if schema.tables[number].storage != "partitioned":
        return None
    base = schema.bases[number]
    part = (0, 1, COMMON)[variant % 3]
    if attached := schema.attached[number].pop(part, None):
        return Plan(_locked(number, f"ALTER TABLE {base} DETACH PARTITION {attached}", *move_rows(attached, base)))
    name = schema.attached[number][part] = f"partition_{schema.version}"
    attach = f"ALTER TABLE {base} ATTACH PARTITION {name} FOR VALUES IN ({part})"
    return Plan(
        before=[f"CREATE TABLE {name} (LIKE {base} INCLUDING CONSTRAINTS)"],
        change=_locked(number, *move_rows(base, name, f"part = {part}"), attach),
    )


def inherit(schema: Schema, number: int, _: int) -> Plan | None:
    """Moves rows into a child table and back. A child has neither the unique keys nor the triggers of its parent."""
    table = schema.tables[number]
    has_rules = table.has_unique_slots or table.unique_code != "none" or table.trigger == "tally"
    if has_rules or table.storage == "partitioned" or schema.children(number):
        return None
    base = schema.bases[number]
    back = "; ".join([f"LOCK t{number}", _NO_TRIGGERS, copy_rows("heir", base), "DROP TABLE heir"])
    return Plan(
        before=[f"CREATE TABLE heir (LIKE {base} INCLUDING CONSTRAINTS)"],
        change=_locked(number, *move_rows(base, "heir"), f"ALTER TABLE heir INHERIT {base}"),
        after=[back],
    )


def move_to_schema(schema: Schema, number: int, variant: int) -> Plan:
    """Moves a table along the search path, or replaces it with a table that comes earlier on the path."""
    base = schema.bases[number]
    move = f"ALTER TABLE {base} SET SCHEMA back"
    if variant % 2:
        return Plan(_locked(number, move))
    successor = f"successor_{schema.version}"
    swap = [copy_rows(base, successor), f"ALTER TABLE {successor} RENAME TO {base}", f"DROP TABLE back.{base} CASCADE"]
    return Plan(
        before=[move, *schema.table(number, successor)], change=_locked(number, *swap, *_reattach(schema, number))
    )


def replace_function(schema: Schema, _number: int, _variant: int) -> Plan:
    """Redirects a function to a new row. That locks no table."""
    return Plan(_transaction(schema.new_setting(), *schema.fee_definition()))


def replace_trigger(schema: Schema, number: int, variant: int) -> Plan | None:
    if schema.tables[number].trigger == "none":
        return None
    if variant % 2:
        return Plan(_transaction(schema.new_setting(), *schema.trigger_functions(number)))
    return Plan(_locked(number, schema.new_setting(), *schema.drop_triggers(number), *schema.triggers(number)))


_NO_TRIGGERS = "SET LOCAL session_replication_role = replica"


def _transaction(*statements: str) -> list[str]:
    return ["BEGIN", _NO_TRIGGERS, *statements, "COMMIT"]


def _locked(number: int, *statements: str) -> list[str]:
    return _transaction(f"LOCK t{number}", *statements)


def _without_view(schema: Schema, number: int, statements: list[str]) -> list[str]:
    """A view pins the columns that it uses, and the cached plans of a trigger function pin their types."""
    view = schema.view(number)
    drop = [f"DROP VIEW t{number}"] if view else []
    functions = schema.trigger_functions(number)
    setting = [schema.new_setting()] if functions else []
    return [*drop, *statements, *view, *setting, *functions]


def _reattach(schema: Schema, number: int) -> list[str]:
    """Gives a new table the view, the triggers and the children of its predecessor."""
    triggers = schema.triggers(number)
    statements = [*schema.view(number), *([schema.new_setting()] if triggers else []), *triggers]
    for child in schema.children(number):
        alter = f"ALTER TABLE {schema.bases[child]}"
        statements += [f"{alter} DROP CONSTRAINT IF EXISTS t{child}_parent", f"{alter} ADD {schema.foreign_key(child)}"]
    return statements


KINDS: list[Planner] = [
    replace_column,
    change_type,
    add_and_drop_column,
    alter_in_place,
    index,
    reload,
    swap_table,
    repoint_view,
    hide_behind_view,
    attach_or_detach,
    inherit,
    move_to_schema,
    replace_function,
    replace_trigger,
]
