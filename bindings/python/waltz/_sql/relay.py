"""Runs calls on the thread that owns a connection. By default, `sqlite3` refuses all other threads."""

import queue
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any

from .attempts import Attempt
from .runtime import Runtime


class Relay:
    def __init__(self) -> None:
        self._calls: queue.Queue[tuple[Callable[[], Any], Future[Any]] | None] = queue.Queue()

    def call[T](self, function: Callable[..., T], /, *arguments: Any, **named: Any) -> T:
        """Has the serving thread call a function, and waits for its result."""
        result: Future[T] = Future()
        self._calls.put((partial(function, *arguments, **named), result))
        return result.result()

    def serve_during[T](self, wait: Callable[[], T], runtime: Runtime) -> T:
        """Runs `wait` on a helper thread, and serves calls on this thread until it has returned."""
        waiting = Attempt(wait, lambda _: None, runtime).result
        waiting.add_done_callback(lambda _: self._calls.put(None))
        for function, result in iter(self._calls.get, None):
            try:
                result.set_result(function())
            except BaseException as error:
                result.set_exception(error)
        return waiting.result()
