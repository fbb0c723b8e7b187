"""Compares the tables of two databases. The native library has the SQL and the rules, and this performs its steps."""

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Literal

from .._values import micros
from .lease import Lease
from .marks import _A_CENTURY, Marks


@dataclass(frozen=True)
class Difference:
    """A row in which a table and its copy differ."""

    table: str
    row: str
    """The row's primary key, such as "id = 7", or all its values if there is no key."""
    column: str | None
    """The first column that differs. `None` if only one database has the row."""
    original: str | None
    """That column's value in the serving database, as a text."""
    copy: str | None
    cause: str
    """The likely cause, and what to do about it."""


@dataclass(frozen=True)
class Comparison:
    """The result of comparing a database with its copy. It is true if they are equal, and `str` describes it."""

    tables: int
    """How many tables were compared."""
    rows: int
    """How many rows these tables have in the serving database."""
    differences: tuple[Difference, ...]
    """One difference for each table that has any."""
    not_compared: tuple[str, ...]
    """What could not be compared, such as a column that only the copy has."""
    _text: str = field(repr=False)

    @property
    def equal(self) -> bool:
        return not self.differences

    def __bool__(self) -> bool:
        return self.equal

    def __str__(self) -> str:
        return self._text


def compare(
    original: Marks[Any],
    copy: Marks[Any],
    tables: Iterable[str],
    ignore: Iterable[str],
    timeout: float | None = None,
    rehearsal: Literal["before", "after"] | None = None,
) -> Comparison:
    """Compares at equal marks, which may take `timeout` seconds to reach. Without a timeout, the marks are ignored."""
    scope = [[names] if isinstance(names, str) else list(names) for names in (tables, ignore)]
    limit = None if timeout is None else micros(min(timeout, _A_CENTURY))
    native = copy._machine.get().ask("compare", original._machine.get(), *scope, limit, rehearsal)
    leases: dict[int, Lease] = {}
    snapshots = contextlib.ExitStack(), contextlib.ExitStack()
    with snapshots[0], snapshots[1], contextlib.ExitStack() as at_end:
        # A traceback could keep the native object alive, and so hold the copy back.
        at_end.callback(native.ask, "close")
        row = None
        while True:
            step = native.ask("next", row)
            row = None
            match step:
                case ["open", side]:
                    leases[side] = snapshots[side].enter_context((original, copy)[side].snapshot(None))
                case ["query", side, sql]:
                    with leases[side].guard.watch:
                        _, row = leases[side].execute(sql)
                case ["close", side]:
                    snapshots[side].close()
                case ["sleep", microseconds]:
                    copy._options.new_runtime().sleep(microseconds / 1e6)
                case ["done", [count, rows, differences, not_compared, text]]:
                    found = tuple(Difference(*fields) for fields in differences)
                    return Comparison(count, rows, found, tuple(not_compared), text)
                case _:
                    raise AssertionError(f"the native library asks for an unknown step: {step}")
