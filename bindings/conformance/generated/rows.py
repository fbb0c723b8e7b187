"""Rows in a form that two databases can compare, although each generates other keys."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

COLUMNS = "id", "tag", "part", "slot", "amount", "label", "code", "parent", "parent_tag", "token", "token_tag"
"""A tag is a number that depends only on the call and the step that wrote a row, or that issued its token."""


@dataclass(frozen=True)
class Generated:
    """A value that the database has chosen. It is compared by its name, which consists of tags."""

    name: str
    value: str = field(compare=False)

    def __repr__(self) -> str:
        return f"<{self.name}>"


class Row(NamedTuple):
    tag: int
    part: int
    slot: int
    amount: int | None
    label: str | None
    code: int | None
    key: Generated
    parent: Generated | None
    token: Generated | None

    def generated(self) -> Iterator[Generated]:
        return filter(None, (self.key, self.parent, self.token))

    def __repr__(self) -> str:
        fields = [f"{name}={value!r}" for name, value in self._asdict().items() if value is not None and name != "key"]
        return f"({' '.join(fields)})"


Rows = tuple[Row, ...]


def key_of(table: int, tag: int, value: object) -> Generated:
    return Generated(f"key of t{table} row {tag}", str(value))


def parse(table: int, fetched: Sequence[Sequence[Any]]) -> Rows:
    """Takes the values of `COLUMNS`. They may all be text, as `COPY` returns them."""
    return tuple(sorted((_row(table, values) for values in fetched), key=lambda row: row.tag))


def _row(table: int, values: Sequence[Any]) -> Row:
    key, tag, part, slot, amount, label, code, parent, parent_tag, token, token_tag = values
    return Row(
        tag=int(tag),
        part=int(part),
        slot=int(slot),
        amount=None if amount is None else int(amount),
        label=label,
        code=None if code is None else int(code),
        key=key_of(table, tag, key),
        parent=None if parent is None else key_of(0, parent_tag, parent),
        token=None if token is None else Generated(f"token {token_tag} of t{table} row {tag}", token),
    )
