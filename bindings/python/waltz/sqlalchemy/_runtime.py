"""Lets the synchronous driver loop sleep and run work concurrently in asyncio, from a greenlet of SQLAlchemy."""

import asyncio
from collections.abc import Callable

from sqlalchemy.util import await_only, greenlet_spawn

from .._clients.asynchronous import cancellations
from .._sql.runtime import Runtime, T

# An event loop has only weak references to its tasks.
_tasks: set["asyncio.Task[None]"] = set()


def start_task(work: Callable[[], None]) -> "asyncio.Task[None]":
    task = asyncio.create_task(greenlet_spawn(work))
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


class AsyncioRuntime(Runtime):
    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task, self._earlier_cancellations = task, cancellations(task)

    def sleep(self, seconds: float) -> None:
        await_only(asyncio.sleep(seconds))

    def blocking(self, work: Callable[[], T]) -> T:
        return await_only(asyncio.to_thread(work))

    def is_cancelled(self) -> bool:
        return cancellations(self._task) > self._earlier_cancellations

    def start(self, work: Callable[[], None]) -> Callable[[float], object]:
        task = start_task(work)
        return lambda seconds: await_only(asyncio.wait([task], timeout=seconds))

    def start_independently(self, work: Callable[[], None]) -> None:
        self._task.get_loop().call_soon_threadsafe(self.start, work)
