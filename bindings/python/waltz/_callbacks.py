"""The application's callbacks, and the threads that call them."""

import asyncio
import contextvars
import inspect
import logging
from collections.abc import Awaitable, Sequence
from typing import Any, TypeVar

from ._errors import DatabaseWentBack, NotYetKnown, error_of, failure_of
from ._native import Object, Transaction
from ._values import END, Position, _End, position_of

T = TypeVar("T")

logger = logging.getLogger("waltz")
in_callback = contextvars.ContextVar("in_callback", default=False)

_LEVELS = {"ERROR": logging.ERROR, "WARN": logging.WARNING, "INFO": logging.INFO}
_APPLIED_AT_ONCE = 256


class Callbacks:
    """The application's state, which the log drives. `Database` is such callbacks for SQL.

    The client calls these on its own threads: one at a time and in order for each partition, several
    partitions at once. With an `AsyncClient`, `position`, `follow` and `apply` may be coroutines, which run
    in its loop.
    """

    def position(self, partition: int) -> int | Position | _End | Awaitable[int | Position | _End]:
        """What was applied of a partition: its feed starts there."""
        raise NotImplementedError(f"{type(self).__name__} has to say what it has applied, by `position`")

    def apply(self, transaction: Transaction) -> Awaitable[None] | None:
        """Applies a committed transaction. After an exception it comes again."""
        raise NotImplementedError(f"{type(self).__name__} has to have `apply` or `apply_some`")

    def apply_some(self, ready: Sequence[Transaction]) -> int | Awaitable[int]:
        """Applies the first of these transactions or more, and says how many. An exception says: none."""
        applying = self.apply(ready[0])
        return _one_after(applying) if inspect.isawaitable(applying) else 1

    def follow(self, partition: int, log: str, former: Position | None) -> Awaitable[None] | None:
        """Stores the id of the log beside the mark, for `position` to tell.

        With `former`, that log was recovered by force. Replace it only if the mark is not beyond
        `former.mark`.
        """

    def failed(self, transaction: Transaction, error: BaseException) -> None:
        """Hears that a transaction could not be applied. By default that is logged."""
        logger.error("%r failed to apply, and will come again", transaction, exc_info=error)

    def feed_ended(self, partition: int, error: Exception) -> None:
        """Hears that a partition can't be fed any more: it was trimmed too far, or is another log."""


async def _one_after(applying: Awaitable[None]) -> int:
    await applying
    return 1


async def _coroutine_of(awaitable: Awaitable[T]) -> T:
    in_callback.set(True)
    return await awaitable


class Worker:
    """Does the tasks of a client until that has ended."""

    def __init__(self, native: Object, callbacks: Callbacks, loop: asyncio.AbstractEventLoop | None) -> None:
        self._native, self._callbacks, self._loop = native, callbacks, loop

    def run(self) -> None:
        while (task := self._native.ask("next")) is not None:
            try:
                self._do(task)
            # No exception may end the thread: partitions would wait for it.
            except BaseException:
                logger.exception("a callback failed")

    def _do(self, task: list[Any]) -> None:
        match task:
            case ["apply", _, asker, ready]:
                self._apply(asker, ready)
            case ["log", level, line]:
                logger.log(_LEVELS[level], "%s", line)
            case ["feed_end", partition, fault]:
                self._callbacks.feed_ended(partition, error_of(fault))
            case [name, partition, asker, *arguments]:
                try:
                    self._locate(name, partition, asker, *arguments)
                except BaseException as error:
                    asker.ask("fail", *failure_of(error), 0)

    def _locate(self, name: str, partition: int, asker: Object, log: str = "", former: list[Any] | None = None) -> None:
        if name == "follow":
            self._wait(self._callbacks.follow(partition, log, Position(*former) if former else None))
            asker.ask("done")
        elif (place := self._wait(self._callbacks.position(partition))) is None:
            raise TypeError("`position` has returned None; -1 says that nothing was applied")
        else:
            asker.ask("position", *(() if place is END else position_of(place)))

    def _apply(self, asker: Object, ready: list[Transaction]) -> None:
        applied = 0
        try:
            while applied < len(ready):
                some = ready[applied : applied + _APPLIED_AT_ONCE]
                count = self._wait(self._callbacks.apply_some(some))
                if not 0 < count <= len(some):
                    raise ValueError(f"`apply_some` says that it has applied {count} of {len(some)}")
                applied += count
        except BaseException as error:
            try:
                if not isinstance(error, NotYetKnown | DatabaseWentBack):
                    self._callbacks.failed(ready[applied], error)
            finally:
                asker.ask("fail", *failure_of(error), applied)
        else:
            asker.ask("done")

    def _wait(self, result: Any) -> Any:
        if type(result) is int or not inspect.isawaitable(result):
            return result
        if self._loop is None:
            raise TypeError("callbacks that are coroutines need `connect_async`")
        running = asyncio.run_coroutine_threadsafe(_coroutine_of(result), self._loop)
        return running.result()
