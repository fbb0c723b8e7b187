"""Lets the synchronous driver loop sleep and run work concurrently in asyncio, from a greenlet of SQLAlchemy."""

import asyncio
from collections.abc import Callable

from sqlalchemy.util import await_, greenlet_spawn

from .._sql.runtime import Runtime

# An event loop has only weak references to its tasks.
_tasks: set[asyncio.Task[None]] = set()


def start_task(work: Callable[[], None]) -> asyncio.Task[None]:
    task = asyncio.create_task(greenlet_spawn(work))
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


class AsyncioRuntime(Runtime):
    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task, self._earlier_cancellations = task, task.cancelling()

    def sleep(self, seconds: float) -> None:
        await_(asyncio.sleep(seconds))

    def blocking[T](self, work: Callable[[], T]) -> T:
        return await_(asyncio.to_thread(work))

    def is_cancelled(self) -> bool:
        return self._task.cancelling() > self._earlier_cancellations

    def start(self, work: Callable[[], None]) -> Callable[[float], object]:
        task = start_task(work)
        return lambda seconds: await_(asyncio.wait([task], timeout=seconds))

    def start_independently(self, work: Callable[[], None]) -> None:
        self._task.get_loop().call_soon_threadsafe(self.start, work)
