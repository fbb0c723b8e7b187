"""Which rows an operation may read and change. Locks and the oracle's expectations follow from that."""

import waltz

from .case import SLOTS, Case, Operation, Read, Step

_READING = "read", "read_id", "read_time"
_CHANGING_EXISTING_ROWS = "add", "set", "rename", "delete", "charge", "reissue"


def written_tables(case: Case, step: Step) -> list[int]:
    if step.action in _READING:
        return []
    # The deletion of a parent also updates its children.
    if step.action == "delete" and step.table == 0:
        return list(range(len(case.tables)))
    return with_triggered_tables(case, step.table)


def with_triggered_tables(case: Case, table: int) -> list[int]:
    if case.tables[table].trigger in ("mirror", "tally"):
        return [table, *with_triggered_tables(case, table + 1)]
    return [table]


def is_private(case: Case, read: Read) -> bool:
    """Whether only the reader's partition changes these rows, so that locks can protect the read."""
    steps = [step for operation in case.operations for step in operation.steps]
    crossing = [step for step in steps if step.scope == "all" and step.action in _CHANGING_EXISTING_ROWS]
    return read.scope == "own" and not any(read.table in written_tables(case, step) for step in crossing)


def applies_to_shared_rows(case: Case) -> bool:
    return any(step.scope != "own" for operation in case.operations for step in operation.steps)


def shares_rows(case: Case) -> bool:
    reads_shared_rows = any(read.scope != "own" for operation in case.operations for read in operation.reads)
    return reads_shared_rows or applies_to_shared_rows(case)


def read_locks(operation: Operation, slot: int) -> list[waltz.Lock]:
    return [_lock(read.table, None if read.all_slots else slot) for read in operation.reads]


def append_locks(case: Case, steps: tuple[Step, ...], slot: int) -> list[waltz.Lock]:
    locks = set()
    for step in steps:
        # A parent can be in another slot than its children.
        slots = range(SLOTS) if step.action in ("delete", "update_parent") else [slot]
        locks |= {_lock(table, one) for table in written_tables(case, step) for one in (*slots, None)}
    return sorted(locks)


def _lock(table: int, slot: int | None) -> waltz.Lock:
    """The lock without a slot changes with every row of the table."""
    return waltz.Lock(f"t{table}", "any" if slot is None else str(slot))
