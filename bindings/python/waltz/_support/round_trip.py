"""Finds the field of a new change that would not come back from its JSON as it was."""

import dataclasses
from collections.abc import Callable, Iterable
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID

from . import reflection

# `==` hides nothing between two values of one of these types. The JSON of a decimal has all of its digits.
_SCALARS = frozenset({type(None), bool, int, float, str, bytes, Decimal, UUID, date, timedelta})


class Mismatch(NamedTuple):
    path: tuple[object, ...]
    """Field names, keys and indices."""
    detail: str

    def within(self, step: object) -> Mismatch:
        return Mismatch((step, *self.path), self.detail)

    def describe(self, name: str, whole: str) -> str:
        """`name` is the stored name of the change, if it has one. `whole` is the subject if the path is empty."""
        path = ".".join(map(str, (name, *self.path) if name else self.path))
        return f"the field `{path}` {self.detail}" if self.path else f"{whole} {self.detail}"


def mismatch(value: Any, back: Any) -> Mismatch | None:
    """Compares by types and fields, because `==` takes 1 for `True`, and a class may leave fields out of it."""
    cls = type(value)
    if cls is not type(back) and not (cls is tuple and type(back) is list):
        return Mismatch((), f"would come back as {type(back).__name__} instead of {cls.__name__}")
    if cls in _SCALARS:
        return None if value == back else Mismatch((), "would come back with another value")
    if (names := _field_names(cls)) is not None:
        for name in names:
            own, its = getattr(value, name, None), getattr(back, name, None)
            if type(own) is type(its) and type(own) in _SCALARS and own == its:
                continue
            if found := mismatch(own, its):
                return found.within(name)
        return None
    if cls is datetime and value.tzinfo is not None and value.tzinfo.utcoffset(None) is None:
        return Mismatch((), "would lose its named time zone: convert it to UTC")
    if cls is datetime and value == back and value.utcoffset() == back.utcoffset():
        return None
    if cls in (list, tuple, dict, frozendict):
        return _mismatch_of_items(value, back)
    other = reflection.difference(value, back, by_fields=True)
    return other and Mismatch((other.path,) if other.path else (), f"would come back differently: it {other.detail}")


def _mismatch_of_items(value: Any, back: Any) -> Mismatch | None:
    if len(value) != len(back):
        return Mismatch((), f"would come back with {len(back)} items instead of {len(value)}")
    is_dict = isinstance(value, dict | frozendict)
    for index, (own, its) in enumerate(zip(value, back, strict=True)):
        if found := mismatch(own, its):
            return Mismatch((), f"has a key that {found.detail}") if is_dict else found.within(index)
        if is_dict and (found := mismatch(value[own], back[its])):
            return found.within(own)
    return None


@reflection.per_class
def _field_names(cls: Any) -> tuple[str, ...] | None:
    """Returns `None` unless it is a dataclass or a pydantic model."""
    if dataclasses.is_dataclass(cls):
        return tuple(field.name for field in dataclasses.fields(cls))
    if reflection.has_declared_fields(cls):
        has_extra = cls.model_config.get("extra") == "allow"
        return (*cls.model_fields, *cls.__private_attributes__, *(["model_extra"] if has_extra else []))
    return None


def first_unwritable(tree: object, write: Callable[[object], object]) -> Mismatch | None:
    """Finds the first value in nested dictionaries and lists for which `write` raises an exception."""
    for path, value in _nodes(tree):
        if not isinstance(value, dict | frozendict | list | tuple):
            try:
                write(value)
            except TypeError, ValueError:
                return Mismatch(path, f"has a value of type {type(value).__name__} that JSON can't hold")
    return None


def first_key_of_another_type(tree: object) -> Mismatch | None:
    """Finds the first dictionary with a key that is no string."""
    for path, value in _nodes(tree):
        for key in value if isinstance(value, dict | frozendict) else ():
            if not isinstance(key, str):
                return Mismatch(path, f"has a key that would come back as str instead of {type(key).__name__}")
    return None


def _nodes(tree: object) -> Iterable[tuple[tuple[object, ...], object]]:
    """Yields each value with its path. A change that is refused may be very deep, or contain itself."""
    pending: list[tuple[tuple[object, ...], object]] = [((), tree)]
    seen = set()
    while pending:
        path, value = pending.pop()
        yield path, value
        if isinstance(value, dict | frozendict | list | tuple) and id(value) not in seen:
            seen.add(id(value))
            items = value.items() if isinstance(value, dict | frozendict) else enumerate(value)
            pending.extend(reversed([((*path, step), item) for step, item in items]))
