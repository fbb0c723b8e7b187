"""Closes clients without losing jobs or appends silently: on request, after garbage collection, and at exit."""

import atexit
import logging
import sys
import threading
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._errors import AppendsFailed, error_of
from .._native import Appends, Object
from .._support.process import PerProcess

if TYPE_CHECKING:
    from .._clients.workers import Worker

logger = logging.getLogger("waltz")

_ERRORS_KEPT = 100
_SECONDS_BETWEEN_LOGS = 1


class Failures:
    """The failed appends whose `Pending` the application has dropped without calling `result`."""

    def __init__(self) -> None:
        self._count = 0
        self._errors: list[Exception] = []
        self._unlogged = 0
        self._latest: list[Any] = []
        self._next_log = time.monotonic()

    def add(self, faults: list[list[Any]]) -> None:
        self._count += len(faults)
        self._unlogged += len(faults)
        self._latest = faults[-1]
        self._errors += map(error_of, faults[: max(0, _ERRORS_KEPT - len(self._errors))])
        if time.monotonic() >= self._next_log:
            self.log()

    def log(self) -> None:
        """Logs the failures that were added since the last log line."""
        count = self._unlogged
        self._unlogged = 0
        if count:
            self._next_log = time.monotonic() + _SECONDS_BETWEEN_LOGS
            _log_failures(count, self._latest)

    def take_error(self) -> AppendsFailed | None:
        """An exception for the failures since the last call, if there were any."""
        count = self._count
        errors = self._errors
        self._count = 0
        self._errors = []
        return AppendsFailed(_describe(count, errors[0]), count, errors) if errors else None


def _log_failures(count: int, fault: list[Any]) -> None:
    logger.error("%s", _describe(count, error_of(fault)))


def _describe(count: int, example: Exception) -> str:
    return (
        f"{count} of the appends begun by `append_nowait` failed or ended in doubt, and nobody called `result`. "
        f"One of them ended with {type(example).__name__}: {example}"
    )


class Deadline:
    """One timeout that several waits share."""

    def __init__(self, seconds: float) -> None:
        self._end = time.monotonic() + seconds

    def left(self) -> float:
        return max(0, self._end - time.monotonic())


class Closer:
    """What has to outlive a client that is garbage-collected: its native object and its unfinished appends."""

    def __init__(self, native: Object, timeout: float, before_wait: Callable[[int], None]) -> None:
        self._native = native
        self.timeout = timeout
        self.has_closed = False
        self.failures = Failures()
        self.workers: set[Worker] = set()
        """The open workers of a blocking client. They keep it from being garbage-collected."""
        self.appends = Appends(native, self.failures.add, before_wait)
        _open.get().add(self)

    def is_open(self) -> bool:
        """Whether the client is open, and belongs to this process."""
        return self in (_open.peek() or ())

    def close(self, timeout: float) -> None:
        """Waits at most `timeout` for jobs and appends, closes the client, and logs failures that nobody has seen."""
        deadline = Deadline(timeout)
        try:
            self.close_workers(deadline)
            self._wait(deadline.left())
        finally:
            self.has_closed = True
            self._native.ask("close")
            self._finish()

    def close_forgotten(self) -> None:
        """Closes without blocking, because the garbage collector can run on any thread."""
        if not self.is_open():
            return
        if self._wait(0):
            self._native.ask("begin_to_close")
            self._finish()
        else:
            threading.Thread(target=self.close, args=[self.timeout], name="waltz-close", daemon=True).start()

    def stop_workers(self) -> None:
        """Keeps all workers from starting further jobs."""
        for worker in list(self.workers):
            worker._stop()

    def flush_before_exit(self, deadline: Deadline) -> None:
        """Waits for the appends. The client stays open for threads that still run, unless the time is up."""
        if self._wait(deadline.left()):
            self._log_all_failures()
        else:
            self.close(0)

    def log_failures(self) -> None:
        """Logs the failures of appends whose `Pending` was dropped."""
        self.appends.report_dropped()
        self.failures.log()

    def close_workers(self, deadline: Deadline) -> None:
        """Stops all workers, and then waits for their running jobs."""
        self.stop_workers()
        for worker in list(self.workers):
            worker.close(deadline.left())

    def _wait(self, timeout: float) -> bool:
        try:
            self.appends.wait(timeout)
        except TimeoutError:
            return False
        return True

    def _finish(self) -> None:
        self.appends.close()
        self._log_all_failures()
        _open.get().discard(self)

    def _log_all_failures(self) -> None:
        self.log_failures()
        # The application still holds these, and may ask for their results later. So they are only logged.
        if unseen := self.appends.take_unseen():
            _log_failures(len(unseen), unseen[0])


def _new_registry() -> set[Closer]:
    # A child of `multiprocessing` ends with `os._exit`, and skips `atexit`. Its finalizers run before its
    # other threads are joined.
    if (multiprocessing := sys.modules.get("multiprocessing")) and multiprocessing.parent_process():
        from multiprocessing.util import Finalize

        Finalize(None, _flush_all, exitpriority=0)
    return set()


_open = PerProcess(_new_registry)


def _begin_exit() -> list[tuple[Closer, Deadline]]:
    """The open clients, whose timeouts all begin now."""
    return [(closer, Deadline(closer.timeout)) for closer in list(_open.peek() or ())]


def _flush_all() -> None:
    closers = _begin_exit()
    # Workers go on as long as another thread keeps the process alive.
    if all(thread.daemon or thread is threading.current_thread() for thread in threading.enumerate()):
        for closer, _ in closers:
            closer.stop_workers()
        for closer, deadline in closers:
            closer.close_workers(deadline)
    for closer, deadline in closers:
        closer.flush_before_exit(deadline)


@atexit.register
def _close_all() -> None:
    closers = _begin_exit()
    for closer, _ in closers:
        closer.stop_workers()
    for closer, deadline in closers:
        closer.close(deadline.left())
