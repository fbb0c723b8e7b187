"""Removes from a case what its database lacks, and what Waltz does not promise to handle.

Both drawing and shrinking end here, so neither has to know how the ingredients depend on each other.
"""

from dataclasses import replace

from .case import Append, Call, Case, Flaw, Hold, Item, Step, Table
from .footprints import shares_rows


def made_valid(case: Case) -> Case:
    case = replace(case, tables=tuple(_table(case, number) for number in range(len(case.tables))))
    operations = [replace(one, steps=tuple(_step(case, step) for step in one.steps)) for one in case.operations]
    case = replace(case, operations=tuple(operations))
    all_have_trials = all(instance.has_trials for instance in case.instances)
    case = replace(
        case,
        has_wrong_locks=case.has_wrong_locks and all_have_trials,
        declares_independence=case.declares_independence and not shares_rows(case),
    )
    return replace(case, schedule=tuple(_item(case, item) for item in case.schedule))


def _table(case: Case, number: int) -> Table:
    table = case.tables[number]
    if number == len(case.tables) - 1 and table.trigger in ("mirror", "tally"):
        table = replace(table, trigger="none")
    if case.dialect == "sqlite" and table.storage == "partitioned":
        table = replace(table, storage="plain")
    parents = case.tables[0]
    is_partitioned_on_mysql = case.dialect == "mysql" and table.storage == "partitioned"
    if number == 0 or parents.storage != "plain" or is_partitioned_on_mysql:
        table = replace(table, foreign_key="none")
    return table


def _step(case: Case, step: Step) -> Step:
    table = case.tables[step.table]
    is_sqlite_view = case.dialect == "sqlite" and table.storage == "view"
    if step.action == "upsert" and (not table.has_unique_slots or is_sqlite_view):
        return replace(step, action="get_or_create")
    if step.action == "call" and case.dialect == "sqlite":
        return replace(step, action="insert")
    if step.action == "update_parent":
        return replace(step, table=0, scope="own")
    return step


def _item(case: Case, item: Item) -> Item:
    if isinstance(item, Call | Append):
        item = replace(item, partition=item.partition % case.partitions)
    # Only locks protect a decision against another writer.
    if isinstance(item, Append) and case.has_wrong_locks:
        return replace(item, operation=None)
    if isinstance(item, Call):
        item = replace(item, instance=item.instance % len(case.instances))
        if not any(isinstance(other, Hold) for other in case.schedule):
            item = replace(item, is_impatient=False)
        is_tried = case.instances[item.instance].has_trials and bool(case.operations[item.operation].steps)
        if not is_tried or item.flaw not in _refused_flaws(case, case.tables[item.flawed_table]):
            return replace(item, flaw=None, flawed_table=0)
    return item


def _refused_flaws(case: Case, table: Table) -> list[Flaw]:
    """A bad value that one table accepted could later be copied into a table that refuses it, by a valid call."""
    is_refused: dict[Flaw, bool] = {
        "raises": True,
        "long": True,
        "null": True,
        "nul": case.dialect == "postgresql",
        "negative": table.has_check,
        "duplicate": table.unique_code != "none",
        "orphan": table.foreign_key != "none",
        "vetoed": table.trigger in ("veto", "deferred_veto"),
    }
    return [flaw for flaw, refused in is_refused.items() if refused]
