"""Describes a failure: its seed, how to repeat it, and a reduced program."""

import dataclasses
import math
from collections.abc import Iterator
from typing import Any

from .bench import Bench
from .case import Case
from .history import Fault, History
from .migrations import plans
from .schema import Schema
from .shrink import shrink


def report(bench: Bench, seed: int, case: Case, fault: Fault, shrink_seconds: float) -> str:
    reduced, reduced_fault = shrink(case, fault, bench.find_fault, shrink_seconds)
    lines = [
        f"Seed {seed} fails on {case.dialect}: {fault}",
        "To repeat it, run in bindings/conformance:",
        f"    python -m generated {case.dialect} --first-seed {seed} --cases 1 --runs 20",
        f"The reduced program fails with: {reduced_fault}",
        program(reduced),
        "Its requests, with times in milliseconds:",
        *(_timeline(reduced_fault.history) if reduced_fault.history else ()),
        "Its schema:",
        *(f"    {statement};" for statement in Schema(reduced).creation()),
    ]
    for number, plan in plans(reduced).items():
        lines.append(f"Its migration {number}:")
        lines += [f"    {statement};" for statement in (*plan.before, *plan.change, *plan.after)]
    return "\n".join(lines)


def program(case: Case) -> str:
    """A Python expression for the case, without the fields that have their defaults."""
    lines = ["Case("]
    for name, value in _chosen_fields(case):
        if isinstance(value, tuple):
            lines.append(f"    {name}=(")
            lines += [f"        {_expression(part)},  # {number}" for number, part in enumerate(value)]
            lines.append("    ),")
        else:
            lines.append(f"    {name}={value!r},")
    return "\n".join([*lines, ")"])


def _timeline(history: History) -> Iterator[str]:
    start = min((outcome.began for outcome in history.outcomes.values()), default=0)

    def at(time: float) -> str:
        return "-" if math.isinf(time) else f"{1000 * (time - start):.1f}"

    for number, outcome in sorted(history.outcomes.items()):
        events = [f"began {at(outcome.began)}", f"decided {at(outcome.decided)}"]
        events += [f"applied {at(one.began)} to {at(one.ended)}" for one in outcome.applications]
        result = f"id {outcome.id}" if outcome.error is None else type(outcome.error).__name__
        yield f"    {number}: {', '.join(events)}, ended {at(outcome.ended)} with {result}"


def _expression(value: Any) -> str:
    if isinstance(value, tuple):
        return f"({', '.join(map(_expression, value))}{',' if len(value) == 1 else ''})"
    if dataclasses.is_dataclass(value):
        fields = ", ".join(f"{name}={_expression(chosen)}" for name, chosen in _chosen_fields(value))
        return f"{type(value).__name__}({fields})"
    return repr(value)


def _chosen_fields(part: Any) -> list[tuple[str, Any]]:
    values = [(field, getattr(part, field.name)) for field in dataclasses.fields(part)]
    return [(field.name, value) for field, value in values if value != field.default]
