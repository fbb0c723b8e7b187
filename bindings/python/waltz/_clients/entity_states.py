"""Creates and copies the states of one entity type, so that no two of them share anything mutable."""

import copy
import re
from typing import Any, Generic, TypeVar

from .._support.reflection import annotations_of, class_data, difference, is_immutable

S = TypeVar("S")


class States(Generic[S]):
    """A mutable value in the body of the class is the default of a field, as in pydantic, and each state gets a copy.

    That does not hold for a constant, whose name is in upper case or which is annotated with `ClassVar` or `Final`.
    """

    def __init__(self, entity_type: type[S]) -> None:
        self._type = entity_type
        data: dict[str, object] = {}
        annotations: dict[str, object] = {}
        for base in reversed(entity_type.__mro__):
            data = {name: value for name, value in data.items() if name not in vars(base)} | class_data(base)
            annotations |= annotations_of(base)
        self._defaults = [name for name, value in data.items() if _is_default(name, value, annotations.get(name))]
        self._unannotated = [name for name in self._defaults if name not in annotations]

    def new(self) -> S:
        """The copy separates the state from whatever `__init__` has taken from a global or a default argument."""
        return self.copy(self.complete(self._type()))

    def copy(self, state: S) -> S:
        return self.complete(copy.deepcopy(state))

    def complete(self, state: S) -> S:
        """Adds the defaults that a state lacks. Otherwise it would find the value of the class."""
        for name in self._defaults:
            if name not in vars(state):
                vars(state)[name] = copy.deepcopy(getattr(self._type, name))
        return state

    def for_snapshot(self, state: S) -> S:
        """Hides the unchanged defaults without annotation. They may be constants, which `vars(self)` must not list."""
        unchanged = [it for it in self._unannotated if difference(getattr(state, it), getattr(self._type, it)) is None]
        if not unchanged:
            return state
        view = copy.copy(state)
        for name in unchanged:
            vars(view).pop(name, None)
        return view


def _is_default(name: str, value: Any, annotation: object) -> bool:
    if name.isupper() or re.search(r"\b(ClassVar|Final)\b", str(annotation)) or is_immutable(value):
        return False
    try:
        return copy.deepcopy(value) is not value
    except Exception:
        # It holds a lock or a connection, so it can't be part of a state, which is copied for each decision.
        return False
