"""Lets a framework manage what it keeps for each thread, on the threads that run handlers and callbacks.

The hooks do nothing until a framework sets `active`.
"""

import contextlib
import logging
from collections.abc import Callable, Iterator
from typing import NamedTuple

logger = logging.getLogger("waltz")


class ThreadHooks(NamedTuple):
    between_tasks: Callable[[], object]
    """Called before and after each job and each callback."""
    at_end: Callable[[], object]
    """Called when the thread ends."""


active: ThreadHooks | None = None

_UNHOOKED = contextlib.nullcontext()


def hooked_task() -> contextlib.AbstractContextManager[None]:
    """Wraps one job or callback."""
    return _UNHOOKED if active is None else _hooked_task()


@contextlib.contextmanager
def _hooked_task() -> Iterator[None]:
    _call(active and active.between_tasks)
    try:
        yield
    finally:
        _call(active and active.between_tasks)


def end_thread() -> None:
    _call(active and active.at_end)


def _call(hook: Callable[[], object] | None) -> None:
    """A hook's failure must not fail a job that has done its work, or skip a callback that a partition waits for."""
    if hook is None:
        return
    try:
        hook()
    except Exception:
        logger.exception("%r failed on a thread of the client", hook)
