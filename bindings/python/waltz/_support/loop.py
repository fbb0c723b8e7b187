"""Turns calls into the native library into asyncio futures."""

import asyncio
import contextlib
import itertools
from typing import Any

from .._errors import error_of
from .._native import Completions, Object

# After so many calls have ended together, the client holds back what their tasks append, and sends it together.
_MANY = 8


class Calls:
    """The calls of one client. Its loop is woken once for all that end together."""

    def __init__(self, client: Object, loop: asyncio.AbstractEventLoop) -> None:
        self._client = client
        self._loop = loop
        self._completions = Completions()
        self._numbers = itertools.count()
        self._futures: dict[int, asyncio.Future[Any]] = {}
        loop.add_reader(self._completions.fileno(), self._deliver)

    def is_in_loop(self) -> bool:
        return asyncio.get_running_loop() is self._loop

    def check_loop(self) -> None:
        """Refuses a call from another loop before anything is sent: its result could never be delivered."""
        if not self.is_in_loop():
            self._client.check_process()
            raise RuntimeError("this client belongs to the event loop that connected it: connect in this loop")

    async def ask(self, target: Object, name: str, arguments: tuple[object, ...] = ()) -> Any:
        """Cancelling this withdraws the call."""
        self.check_loop()
        number = next(self._numbers)
        result = self._completions.add(number, target, name, arguments)
        if result is not ...:
            return result
        future = self._futures[number] = asyncio.Future(loop=self._loop)
        try:
            return await future
        except BaseException:
            self._futures.pop(number, None)
            self._completions.cancel(number)
            raise

    def close(self) -> None:
        """The client has ended, and all calls with it. This may be called from any thread."""
        if self.is_in_loop():
            self._stop_reading()
        else:
            # A loop that is closed has no readers.
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._stop_reading)

    def _stop_reading(self) -> None:
        self._deliver()
        self._loop.remove_reader(self._completions.fileno())

    def _deliver(self) -> None:
        told = self._completions.take()
        parts = iter(told)
        for number, result, fault in zip(parts, parts, parts, strict=True):
            future = self._futures.pop(number)
            if future.cancelled():
                continue
            if fault is None:
                future.set_result(result)
            else:
                future.set_exception(error_of(fault))
        if len(told) >= 3 * _MANY:
            # The loop lets go of the hold after those tasks have had their turn.
            self._loop.call_soon(id, self._client.ask("hold"))
