"""Makes a failing case smaller, by dropping its parts and resetting its choices to their defaults."""

import dataclasses
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

from .case import Append, Call, Case, Hold, Migration, Operation
from .history import Fault
from .validity import made_valid

_RUNS_PER_CANDIDATE = 3
"""A race does not show in every run."""


def shrink(case: Case, fault: Fault, find_fault: Callable[[Case], Fault | None], seconds: float) -> tuple[Case, Fault]:
    """Returns the smallest case that has shown a fault of the same kind within the time, and that fault."""
    deadline = time.monotonic() + seconds
    tried = {case}
    for simplify in (_without_a_kind_of_item, _without_runs_of_items, _with_simpler_service, _without_one_item) * 2:
        # After a success, the next candidate is at about the same position among those of the smaller case.
        position = 0
        while position < len(candidates := list(simplify(case))) and time.monotonic() < deadline:
            candidate = made_valid(candidates[position])
            runs = (find_fault(candidate) for _ in range(0 if candidate in tried else _RUNS_PER_CANDIDATE))
            found = next((one for one in runs if one and one.kind == fault.kind), None)
            tried.add(candidate)
            if found:
                case, fault = candidate, found
            else:
                position += 1
    return _without_unused_operations(case), fault


def _without_unused_operations(case: Case) -> Case:
    requests = [item for item in case.schedule if isinstance(item, Call | Append)]
    used = sorted({request.operation for request in requests if request.operation is not None})
    schedule = [
        replace(item, operation=used.index(item.operation))
        if isinstance(item, Call | Append) and item.operation is not None
        else item
        for item in case.schedule
    ]
    return replace(case, operations=tuple(case.operations[number] for number in used), schedule=tuple(schedule))


def _without_a_kind_of_item(case: Case) -> Iterator[Case]:
    for kind in (Hold, Migration, Append):
        yield replace(case, schedule=tuple(item for item in case.schedule if not isinstance(item, kind)))
    for number in range(len(case.operations)):
        others = [item for item in case.schedule if not isinstance(item, Call | Append) or item.operation != number]
        operations = _with(case.operations, number, Operation())
        yield replace(case, schedule=tuple(others), operations=operations)
    for flaw in {item.flaw for item in case.schedule if isinstance(item, Call)}:
        valid = [
            replace(one, flaw=None) if isinstance(one, Call) and one.flaw == flaw else one for one in case.schedule
        ]
        yield replace(case, schedule=tuple(valid))
    for position, item in enumerate(case.schedule):
        if isinstance(item, Hold | Migration):
            yield replace(case, schedule=_with(case.schedule, position))


def _without_runs_of_items(case: Case) -> Iterator[Case]:
    """Single items are dropped last, because a race needs some load."""
    for length in (8, 3):
        for start in reversed(range(0, len(case.schedule), length)):
            yield replace(case, schedule=case.schedule[:start] + case.schedule[start + length :])


def _with_simpler_service(case: Case) -> Iterator[Case]:
    for number, operation in enumerate(case.operations):
        smaller = [replace(operation, reads=_with(operation.reads, one)) for one in range(len(operation.reads))]
        smaller += [replace(operation, steps=_with(operation.steps, one)) for one in range(len(operation.steps))]
        smaller += [replace(operation, reads=reads) for reads in _each_simpler(operation.reads)]
        smaller += [replace(operation, steps=steps) for steps in _each_simpler(operation.steps)]
        smaller += [replace(operation, declines="never")]
        yield from (replace(case, operations=_with(case.operations, number, one)) for one in smaller)
    if len(case.tables) - 1 > _last_used_table(case):
        yield replace(case, tables=case.tables[:-1])
    if len(case.instances) > 1:
        yield from (replace(case, instances=_with(case.instances, one)) for one in range(len(case.instances)))
    yield from (replace(case, tables=tables) for tables in _each_simpler(case.tables))
    yield from (replace(case, instances=instances) for instances in _each_simpler(case.instances))
    yield from (replace(case, partitions=count) for count in range(1, case.partitions))
    yield from _simpler(case)


def _last_used_table(case: Case) -> int:
    used = [read.table for operation in case.operations for read in operation.reads]
    used += [step.table for operation in case.operations for step in operation.steps]
    used += [item.table for item in case.schedule if isinstance(item, Hold | Migration)]
    used += [item.flawed_table for item in case.schedule if isinstance(item, Call)]
    return max(used, default=0)


def _without_one_item(case: Case) -> Iterator[Case]:
    for position in reversed(range(len(case.schedule))):
        yield replace(case, schedule=_with(case.schedule, position))


def _each_simpler(parts: tuple[Any, ...]) -> Iterator[tuple[Any, ...]]:
    for position, part in enumerate(parts):
        yield from (_with(parts, position, simpler) for simpler in _simpler(part))


def _simpler(part: Any) -> Iterator[Any]:
    for field in dataclasses.fields(part):
        if field.default not in (dataclasses.MISSING, getattr(part, field.name)):
            yield replace(part, **{field.name: field.default})


def _with(parts: tuple[Any, ...], position: int, *replacement: Any) -> tuple[Any, ...]:
    """Replaces one part, or drops it."""
    return (*parts[:position], *replacement, *parts[position + 1 :])
