"""The declared homes of entities."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Self

if TYPE_CHECKING:

    class _Method:
        def __new__(cls, function: Callable[[str], str]) -> Self: ...

        def __init__(self, function: Callable[[str], str]) -> None: ...

else:
    # Pydantic takes any other value in the body of a class for a field.
    _Method = staticmethod


class Home(_Method):
    """The part of an entity's key that selects its partition, as in `home = Home.before("/")` in the entity's class.

    The log records it with the type's first change, and refuses a program that has another one.
    """

    def __new__(cls, form: str, text: str, function: Callable[[str], str]) -> Self:
        return super().__new__(cls, function)

    def __init__(self, form: str, text: str, function: Callable[[str], str]) -> None:
        """Use `before` or `constant`."""
        if not isinstance(text, str):
            raise TypeError(f"`Home.{form}` needs a string, not {type(text).__name__}")
        super().__init__(function)
        self._declared = form, text
        self._function = function

    @staticmethod
    def before(separator: str) -> Home:
        """The part before the first occurrence of a separator, or the whole key if it has none."""
        if separator == "":
            raise ValueError("the separator of a home can't be empty")
        return Home("before", separator, lambda key: key.partition(separator)[0])

    @staticmethod
    def constant(home: str) -> Home:
        """The same home for every key, so that all entities share one partition."""
        return Home("constant", home, lambda _: home)

    def __call__(self, key: str) -> str:
        """Returns the home of a key."""
        return self._function(key)

    def __get__(self, instance: object, owner: type | None = None) -> Home:
        return self

    def __repr__(self) -> str:
        return "Home.{}({!r})".format(*self._declared)
