"""What an application declares about the stored form of its changes: names, versions, retired fields and upcasts."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple

_ATTRIBUTE = "__waltz_stored__"


class Declaration(NamedTuple):
    name: str
    """The stored name, which includes the version."""
    retired: tuple[str, ...] = ()


def stored[C: type](*, name: str | None = None, version: int = 1, retired: Iterable[str] = ()) -> Callable[[C], C]:
    """Decorates the class of a change whose stored form is not simply its name and its fields.

    `name` replaces the name of the class in the log. A `version` above 1 is appended to the name, as in `Placed.v2`.
    `retired` names fields that stored changes may have, and that are ignored. A nested field is named with dots, as in
    `items.color`, and `*` stands for any key of a dictionary.
    """
    if type(version) is not int or version < 1:
        raise ValueError(f"the version of a change has to be an integer from 1 on, not {version!r}")
    if isinstance(retired, str):
        raise TypeError("`retired` has to be a list of fields, not one string")
    paths = tuple(retired)

    def declare(cls: C) -> C:
        suffix = "" if version == 1 else f".v{version}"
        setattr(cls, _ATTRIBUTE, Declaration((name or cls.__name__) + suffix, paths))
        return cls

    return declare


def declaration_of(cls: Any) -> Declaration:
    """A subclass is another change, so it inherits no declaration."""
    declared: Declaration | None = vars(cls).get(_ATTRIBUTE) if isinstance(cls, type) else None
    return declared or Declaration(getattr(cls, "__name__", str(cls)))


@dataclass(frozen=True)
class Upcast[C]:
    """An item of `Entity.upcasts`, created by `upcast` or `upcast_untyped`."""

    name: str | None
    """The stored name of the changes that it reads, or `None` if it reads all changes without a known name."""
    old: Any
    convert: Callable[[Any], C | None]


def upcast[Old, C](old: type[Old], convert: Callable[[Old], C], *, name: str | None = None) -> Upcast[C]:
    """Reads the stored changes of the class `old`, and converts each to a current change or to a later old one.

    With `name`, which includes any version, `old` may be any type: `upcast(int, Booked, name="Booked")` reads
    `{"Booked":5}`. Like `apply`, `convert` must be deterministic.
    """
    return Upcast(name or declaration_of(old).name, old, convert)


def upcast_untyped[Old, C](old: type[Old], convert: Callable[[Old], C | None]) -> Upcast[C]:
    """Reads the whole JSON of each change without a known name as `old`, and converts it to a current change.

    It also gets the new changes of later releases, so `convert` has to return `None` for a change that it doesn't know.
    """
    return Upcast(None, old, convert)
