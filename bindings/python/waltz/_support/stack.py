"""Looks at the callers of the current function."""

import inspect
import sys
import threading
from collections.abc import Sequence
from types import FrameType


def is_called_from(places: Sequence[str]) -> bool:
    """Whether this thread is inside one of these packages, modules or functions, which are given as dotted paths."""
    return _is_inside(places, inspect.currentframe())


def is_main_thread_in(places: Sequence[str]) -> bool:
    """Like `is_called_from`, for the main thread."""
    return _is_inside(places, sys._current_frames().get(threading.main_thread().ident or 0))


def _is_inside(places: Sequence[str], frame: FrameType | None) -> bool:
    prefixes = tuple(f"{place}." for place in places)
    while frame is not None:
        if f"{frame.f_globals.get('__name__')}.{frame.f_code.co_name}.".startswith(prefixes):
            return True
        frame = frame.f_back
    return False
