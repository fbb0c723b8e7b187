"""Migrations of SQLite. Their connection does not enforce foreign keys."""

from ..schema import Schema
from .plan import Plan, Planner, choose, copy_rows, move_rows


def replace_column(schema: Schema, number: int, variant: int) -> Plan:
    base = schema.bases[number]
    column = choose(variant, "amount", "amount", "label")
    swap = [
        f"UPDATE {base} SET successor = {column}",
        f"ALTER TABLE {base} DROP {column}",
        f"ALTER TABLE {base} RENAME successor TO {column}",
    ]
    add = f"ALTER TABLE {base} ADD successor {schema.column_type(number, column, 'successor')}"
    return Plan(before=[add], change=_redefining(schema, swap))


def add_and_drop_column(schema: Schema, number: int, variant: int) -> Plan:
    base = schema.bases[number]
    kind = choose(variant, "", "NOT NULL DEFAULT 1", "AS (tag + 1)")
    return Plan([f"ALTER TABLE {base} ADD extra INTEGER {kind}"], after=[f"ALTER TABLE {base} DROP extra"])


def index(schema: Schema, number: int, variant: int) -> Plan:
    name = f"by_slot_{schema.version}"
    after = choose(variant, f"DROP INDEX {name}", "REINDEX", "ANALYZE", "VACUUM")
    return Plan([f"CREATE INDEX {name} ON {schema.bases[number]} (part, slot)"], after=[after])


def remake_table(schema: Schema, number: int, _: int) -> Plan:
    """How Django and Alembic's batch mode make every other change of a table."""
    base = schema.bases[number]
    remake = [*schema.table(number, "successor"), copy_rows(base, "successor"), f"DROP TABLE {base}"]
    return Plan(_redefining(schema, [*remake, f"ALTER TABLE successor RENAME TO {base}"]))


def repoint_view(schema: Schema, number: int, _: int) -> Plan | None:
    if schema.tables[number].storage != "view":
        return None
    old = schema.bases[number]
    new = schema.bases[number] = f"t{number}_rows_{schema.version}"
    return Plan(before=schema.table(number, new), change=_redefining(schema, move_rows(old, new)))


def replace_triggers_and_views(schema: Schema, _number: int, _variant: int) -> Plan:
    return Plan(_redefining(schema, schema.fee_definition()))


def _redefining(schema: Schema, statements: list[str]) -> list[str]:
    """`ALTER TABLE` refuses to leave any trigger or view invalid, even for a moment. So they are all recreated."""
    numbers = range(len(schema.tables))
    drop = [statement for number in numbers for statement in schema.drop_triggers(number)]
    drop += [f"DROP VIEW t{number}" for number in numbers if schema.view(number)]
    create = [statement for number in numbers for statement in schema.view(number)]
    create += [statement for number in numbers for statement in schema.triggers(number)]
    return ["BEGIN IMMEDIATE", schema.new_setting(), *drop, *statements, *create, "COMMIT"]


KINDS: list[Planner] = [
    replace_column,
    add_and_drop_column,
    index,
    remake_table,
    repoint_view,
    replace_triggers_and_views,
]
