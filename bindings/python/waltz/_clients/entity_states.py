"""Creates and copies the states of one entity type, so that no two of them share anything mutable."""

import copy
import copyreg
from collections.abc import Sized
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from uuid import UUID

from .._support.reflection import classes_of_fields, describe_defaults, difference, fields, mutable_defaults

_SPARE_FRAMES = 16
_IMMUTABLE = frozenset({type(None), bool, int, float, str, bytes, Decimal, UUID, date, datetime, timedelta})
_COPY_HOOKS = (
    "__deepcopy__", "__reduce__", "__reduce_ex__", "__getstate__", "__setstate__", "__getnewargs__",
    "__getnewargs_ex__", "__new__", "__slots__", "__getattr__", "__getattribute__",
)  # fmt: skip


def _is_plain(cls: type) -> bool:
    """Whether `copy.deepcopy` does nothing with an instance but copy its `__dict__` into a new one."""
    has_hook = any(vars(base).get(name) for base in cls.__mro__[:-1] for name in _COPY_HOOKS)
    return not has_hook and cls not in copyreg.dispatch_table


class States[S]:
    """A mutable value in the body of the class is the default of a field, as in pydantic, and each state gets a copy.

    That does not hold for a constant, whose name is in upper case or which is annotated with `ClassVar` or `Final`.
    """

    def __init__(self, entity_type: type[S]) -> None:
        self.type = entity_type
        self._is_plain = _is_plain(entity_type)
        self._immutable = _IMMUTABLE.union(it for it in classes_of_fields(entity_type) if issubclass(it, Enum))
        self._defaults = mutable_defaults(entity_type)
        self._defaults_text = describe_defaults(entity_type)

    def new(self) -> S:
        """The copy separates the state from whatever `__init__` has taken from a global or a default argument."""
        return self.copy(self.complete(self.type()))

    def copy(self, state: S) -> S:
        # This has the same result as `deepcopy`, in a tenth of the time.
        if self._is_flat(state):
            flat = object.__new__(self.type)
            vars(flat).update(vars(state))
            return self.complete(flat)
        return self.complete(copy.deepcopy(state))

    def try_copy(self, state: S) -> None:
        """Raises an exception if `copy` may do so in any instance, whose stack can be a little deeper than this one."""
        if not self._is_flat(state):
            self._copy_deeper_in_stack(state, _SPARE_FRAMES)

    def _copy_deeper_in_stack(self, state: S, frames: int) -> S:
        return self._copy_deeper_in_stack(state, frames - 1) if frames else self.copy(state)

    def _is_flat(self, state: S) -> bool:
        is_plain = self._is_plain and type(state) is self.type
        return is_plain and self._immutable.issuperset(map(type, vars(state).values()))

    def complete(self, state: S) -> S:
        """Adds the defaults that a state lacks. Otherwise it would find the value of the class."""
        for name in self._defaults:
            if name not in vars(state):
                vars(state)[name] = copy.deepcopy(getattr(self.type, name))
        return state

    def fields(self, state: S) -> list[str]:
        """Includes the values in the body of the class, because `vars(self)` does not show that one has changed."""
        return [*fields(state), self._defaults_text]

    def for_snapshot(self, state: S) -> S:
        """Returns a copy, which `snapshot` may modify. It lacks the constants, so that `vars(self)` omits them."""
        view = self.copy(state)
        for name in self._defaults:
            if self._seems_constant(state, name):
                del vars(view)[name]
        return view

    def _seems_constant(self, state: S, name: str) -> bool:
        default = getattr(self.type, name)
        # `items: list[str] = []` declares a field, even if it has no item yet.
        if self._defaults[name] and isinstance(default, Sized) and len(default) == 0:
            return False
        return difference(getattr(state, name), default) is None and name not in vars(self.type())
