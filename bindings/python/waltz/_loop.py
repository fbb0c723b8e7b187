"""Has event loops wait for calls of the native part."""

import asyncio
import itertools
import weakref
from typing import Any

from ._errors import error_of
from ._native import Completions, Object


class Calls:
    """The calls of one event loop, which is woken once for all that end together."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._completions = Completions()
        self._numbers = itertools.count()
        self._futures: dict[int, asyncio.Future[Any]] = {}
        loop.add_reader(self._completions.fileno(), self._deliver)

    async def ask(self, target: Object, name: str, *arguments: object) -> Any:
        """Cancelling this withdraws the call."""
        number = next(self._numbers)
        result = self._completions.add(number, target, name, arguments)
        if result is not ...:
            return result
        future = self._futures[number] = asyncio.get_running_loop().create_future()
        try:
            return await future
        except BaseException:
            self._futures.pop(number, None)
            self._completions.cancel(number)
            raise

    def _deliver(self) -> None:
        told = iter(self._completions.take())
        for number, result, fault in zip(told, told, told, strict=True):
            future = self._futures.pop(number)
            if future.cancelled():
                continue
            if fault is None:
                future.set_result(result)
            else:
                future.set_exception(error_of(fault))


_calls: "weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, Calls]" = weakref.WeakKeyDictionary()


def calls_of(loop: asyncio.AbstractEventLoop) -> Calls:
    if loop not in _calls:
        _calls[loop] = Calls(loop)
    return _calls[loop]
