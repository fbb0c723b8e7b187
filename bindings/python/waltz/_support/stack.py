"""Looks at the callers of the current function."""

import inspect
from collections.abc import Sequence


def is_called_from(places: Sequence[str]) -> bool:
    """Whether this thread is inside one of these packages, modules or functions, which are given as dotted paths."""
    prefixes = tuple(f"{place}." for place in places)
    frame = inspect.currentframe()
    while frame is not None:
        if f"{frame.f_globals.get('__name__')}.{frame.f_code.co_name}.".startswith(prefixes):
            return True
        frame = frame.f_back
    return False
