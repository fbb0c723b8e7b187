"""Detects an iterator that is passed twice, which would drop its locks or conditions the second time."""

from collections import OrderedDict
from collections.abc import Iterator
from types import GeneratorType

# A generator tells whether it has finished. Iterators such as `map` do not, so the latest ones are remembered.
_REMEMBERED = 1024
_consumed: OrderedDict[int, object] = OrderedDict()


def consume[T](iterator: Iterator[T]) -> tuple[T, ...]:
    """Returns the items of an iterator. Raises `ValueError` if it was exhausted before."""
    if isinstance(iterator, GeneratorType):
        if iterator.gi_frame is None:
            raise _exhausted(iterator)
        return tuple(iterator)
    items = tuple(iterator)
    if items:
        # The reference keeps the id from being reused.
        _consumed[id(iterator)] = iterator
        if len(_consumed) > _REMEMBERED:
            _consumed.popitem(last=False)
    elif id(iterator) in _consumed:
        raise _exhausted(iterator)
    return items


def _exhausted(iterator: object) -> ValueError:
    return ValueError(
        f"this {type(iterator).__name__} was consumed before and is empty now: "
        "pass a list, since a retry or a second execution of a decision needs the same items again"
    )
