"""What the migrations of all databases have in common."""

from collections.abc import Callable
from dataclasses import dataclass, field

from ..schema import ALL_COLUMNS, Schema


@dataclass(frozen=True)
class Plan:
    """Every state that another session can see has the same meaning for the service."""

    change: list[str]
    """One transaction, or on MySQL what happens under one lock. It starts over if it loses a deadlock."""
    before: list[str] = field(default_factory=list)
    """Statements that commit one by one, as those of `after` do."""
    after: list[str] = field(default_factory=list)


Planner = Callable[[Schema, int, int], Plan | None]
"""Takes the number of a table and a variant. Returns `None` if the migration does not apply to that table."""


def choose(variant: int, *choices: str) -> str:
    return choices[variant % len(choices)]


def copy_rows(source: str, target: str, where: str = "part >= 0") -> str:
    return f"INSERT INTO {target} ({ALL_COLUMNS}) SELECT {ALL_COLUMNS} FROM {source} WHERE {where}"


def move_rows(source: str, target: str, where: str = "part >= 0") -> list[str]:
    return [copy_rows(source, target, where), f"DELETE FROM {source} WHERE {where}"]
