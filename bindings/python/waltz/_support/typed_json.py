"""The JSON of one declared type. Pydantic takes values apart and builds them, and this module spells the text.

Pydantic's own spelling differs from that of Rust and Java in decimals (`1E-8`) and in fractions of a second.
"""

import json
import re
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from itertools import count
from typing import Any, NamedTuple
from uuid import UUID

from .round_trip import Mismatch, first_unwritable

# `Decimal("1E+999999999")` is short, but its plain notation is not.
_MAX_EXPONENT = 10_000
_STRING_OR_NUMBER = re.compile(rb'"(?:[^"\\]|\\.)*"|-?\d+([.eE][-+.eE\d]+)?')


class Misfit(ValueError):
    """A value or a JSON text does not fit its type. The message has no part of the value, which may be personal."""

    def __init__(self, mismatch: Mismatch) -> None:
        super().__init__(mismatch.describe("", "the value"))
        self.mismatch = mismatch


class TypedJson:
    def __init__(self, declared: Any) -> None:
        name = getattr(declared, "__name__", declared)
        try:
            import pydantic
            from pydantic import TypeAdapter
        except ImportError as error:
            raise ImportError(
                f"Waltz needs pydantic 2 to store the type {name}: install `pydantic`", name="pydantic"
            ) from error
        try:
            adapter = TypeAdapter(declared)
            self._validate: Callable[[bytes], Any] = adapter.validator.validate_json
            self._dump: Callable[..., Any] = adapter.serializer.to_python
        except (pydantic.PydanticUserError, pydantic.PydanticUndefinedAnnotation) as error:
            raise TypeError(f"the type {name} can't be stored as JSON: {error.message}") from error
        self._invalid = pydantic.ValidationError

    def encode(self, value: object) -> bytes:
        try:
            return _ENCODER.encode(self._dump(value, by_alias=True, round_trip=True, warnings=False)).encode()
        except TypeError, ValueError:
            return self._encode_unusual(value)

    def decode(self, data: bytes) -> Any:
        """Ignores unknown fields. A JSON number with a fraction is rounded to a float, even for a `Decimal`."""
        try:
            return self._validate(data)
        except self._invalid as error:
            first = error.errors()[0]
            raise Misfit(Mismatch(tuple(first["loc"]), f"does not fit its type ({first['msg']})")) from error

    def with_quoted_decimals(self, data: bytes, decoded: object) -> bytes:
        """Puts quotes around the numbers that `decode` has turned into a `Decimal`, so that it reads them exactly."""
        numbers = count()
        tree = json.loads(data, parse_float=lambda _: _Fraction(next(numbers)))
        if next(numbers) == 0:
            return data
        quoted = set(_decimals(tree, self._parts(decoded)))
        numbers = count()
        return _STRING_OR_NUMBER.sub(lambda it: b'"%b"' % it[0] if it[1] and next(numbers) in quoted else it[0], data)

    def _parts(self, value: object) -> object:
        try:
            return self._dump(value, by_alias=True, round_trip=True, warnings=False)
        except TypeError:
            # Pydantic can't turn a set of objects into a set of dictionaries.
            return None

    def _encode_unusual(self, value: object) -> bytes:
        """Leaves to pydantic what `_spell` does not know, such as bytes, a duration, or a UUID as a key."""
        parts = self._parts(value)
        try:
            tree = self._dump(value, mode="json", by_alias=True, round_trip=True, warnings=False)
            return _ENCODER.encode(_respelled(tree, parts)).encode()
        except (TypeError, ValueError) as error:
            found = first_unwritable(parts, _write_leaf)
            raise Misfit(found or Mismatch((), f"has no JSON ({type(error).__name__})")) from error


class _Fraction(NamedTuple):
    """Stands for a JSON number that is no integer."""

    position: int


def _decimals(tree: object, parts: object) -> list[int]:
    """Returns the positions of the fractions in `tree` whose counterpart in `parts` is a `Decimal`."""
    if isinstance(tree, _Fraction):
        return [tree.position] if isinstance(parts, Decimal) else []
    if isinstance(tree, dict) and isinstance(parts, dict | frozendict):
        by_text = {str(key.value if isinstance(key, Enum) else key): part for key, part in parts.items()}
        return [found for key, item in tree.items() for found in _decimals(item, by_text.get(key))]
    if isinstance(tree, list) and isinstance(parts, list | tuple | set | frozenset):
        return [found for item, part in zip(tree, parts, strict=False) for found in _decimals(item, part)]
    return []


def _respelled(tree: object, parts: object) -> object:
    """Puts the decimals, times and floats of `parts` back into pydantic's JSON values."""
    if isinstance(parts, Decimal | datetime | float):
        return parts
    if isinstance(tree, dict) and isinstance(parts, dict | frozendict) and len(tree) == len(parts):
        return {key: _respelled(item, part) for (key, item), part in zip(tree.items(), parts.values(), strict=True)}
    if isinstance(tree, list) and isinstance(parts, list | tuple) and len(tree) == len(parts):
        return list(map(_respelled, tree, parts, strict=True))
    return tree


def _write_leaf(value: Any) -> None:
    from pydantic_core import to_json

    if isinstance(value, Decimal | float | int | str):
        _ENCODER.encode(value).encode()
    else:
        to_json(value)


def _spell(value: object) -> object:
    if isinstance(value, Decimal):
        if not value.is_finite() or abs(value.adjusted()) > _MAX_EXPONENT:
            raise ValueError("the decimal has no plain notation")
        return format(value, "f")
    if isinstance(value, datetime):
        micros = value.microsecond
        text = value.isoformat("T", "microseconds" if micros % 1000 else "milliseconds" if micros else "seconds")
        return text[:-6] + "Z" if text.endswith("+00:00") else text
    if isinstance(value, UUID | date):
        return str(value)
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, set | frozenset):
        # The order of a set differs between processes.
        return sorted(value, key=_ENCODER.encode)
    raise TypeError(f"{type(value).__name__} is left to pydantic")


_ENCODER = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":"), default=_spell)
