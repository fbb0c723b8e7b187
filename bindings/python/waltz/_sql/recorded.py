"""Keeps a submitted function as it was at its submission, so that the lock check can execute it again."""

import asyncio
import contextlib
import contextvars
import os
from collections.abc import Callable, Iterator
from functools import partial
from types import CellType, FunctionType, MethodType
from typing import Any

from .._errors import failure_of
from .._execution.decision import Decision
from .._support.functions import resolved


class RecordedDecision:
    """`loop` is the event loop of the client that has submitted the function, if it has one."""

    def __init__(self, decide: Callable[[Decision], Any], loop: asyncio.AbstractEventLoop | None) -> None:
        self._decide = _frozen(decide, {})
        self._context = contextvars.copy_context()
        self.loop = loop

    def execute(self, decision: Decision) -> None:
        """Runs the function and hands over its outcome. This blocks, so it must not be called in `loop`."""
        run = self._context.copy().run
        if self.loop is None:
            run(self._execute_here, decision)
        else:
            run(asyncio.run_coroutine_threadsafe, self._execute_in_loop(decision), self.loop).result()

    def _execute_here(self, decision: Decision) -> None:
        with _answering(decision), decision._caller:
            self._decide(decision)

    async def _execute_in_loop(self, decision: Decision) -> None:
        with _answering(decision):
            async with decision._caller:
                await resolved(self._decide(decision))


@contextlib.contextmanager
def _answering(decision: Decision) -> Iterator[None]:
    try:
        yield
        decision._finish({})
    except Exception as error:
        decision._asker.ask("fail", *failure_of(error), 0)
    finally:
        decision._has_ended = True


def _frozen(value: Any, copies: dict[int, CellType]) -> Any:
    """Copies a closure with the current values of its variables, which a loop around `submit` would reassign.

    `copies` has the variables that are copied already, because nested closures may share them.
    """
    if type(value) is partial:
        return partial(_frozen(value.func, copies), *(_frozen(one, copies) for one in value.args), **value.keywords)
    if type(value) is not FunctionType or value.__closure__ is None:
        return value
    for cell in value.__closure__:
        if id(cell) not in copies:
            copies[id(cell)] = CellType()
            # The variable may be unassigned.
            with contextlib.suppress(ValueError):
                copies[id(cell)].cell_contents = _frozen(cell.cell_contents, copies)
    cells = tuple(copies[id(cell)] for cell in value.__closure__)
    copy = FunctionType(value.__code__, value.__globals__, value.__name__, value.__defaults__, cells)
    copy.__kwdefaults__ = value.__kwdefaults__
    copy.__dict__ = value.__dict__
    return copy


def name_of(decide: object) -> str:
    """Names a function and those that it wraps, as in "<lambda> (views.py:49) with withdraw (rules.py:74)"."""
    codes = (one.__code__ for one in _functions_in(decide, []) if not str(one.__module__).startswith("waltz."))
    names = [f"{code.co_name} ({os.path.basename(code.co_filename)}:{code.co_firstlineno})" for code in codes]
    return " with ".join(names[:2]) or type(decide).__name__


def _functions_in(value: object, found: list[FunctionType]) -> list[FunctionType]:
    # `isinstance` would evaluate a lazy object, such as Django's `request.user`.
    if type(value) is partial:
        _functions_in(value.func, found)
    elif type(value) is MethodType:
        _functions_in(value.__func__, found)
    elif type(value) is FunctionType and value not in found:
        found.append(value)
        for cell in value.__closure__ or ():
            with contextlib.suppress(ValueError):
                _functions_in(cell.cell_contents, found)
    return found
