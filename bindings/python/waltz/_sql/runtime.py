"""How the database layer sleeps and runs work concurrently, with threads or gevent. `AsyncDatabase` adds asyncio."""

import _thread
import contextvars
import sys
import threading
import time
import traceback
from collections.abc import Callable
from typing import Any


class Runtime:
    """Each database operation creates its own, on the thread or task that runs it."""

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def blocking[T](self, work: Callable[[], T]) -> T:
        """Calls a function that may block its thread."""
        return work()

    def is_cancelled(self) -> bool:
        """Whether the operation's task is being cancelled. The watchdog's thread calls this."""
        return False

    def start(self, work: Callable[[], None]) -> Callable[[float], object]:
        """Runs `work` in a copy of this context. Returns a function that waits for it, at most for some seconds."""
        run = contextvars.copy_context().run
        if _is_importing():
            # If `work` imports the same module, another thread would wait for this one.
            run(work)
            return time.sleep
        if _is_patched("socket"):
            # A socket of gevent works only on the thread that has created it.
            join: Callable[[float], object] = sys.modules["gevent"].spawn(run, work).join
            return join
        thread = threading.Thread(target=run, args=[work], name="waltz-connect", daemon=True)
        try:
            thread.start()
        except RuntimeError:
            # The interpreter is finalizing, or the process has reached its limit of threads.
            run(work)
        return thread.join

    def start_independently(self, work: Callable[[], None]) -> None:
        """Runs `work` even if a driver blocks this thread, or raises `RuntimeError`. Any thread may call it."""
        if _is_patched("threading"):
            unpatched("start_new_thread")(_with_own_hub, (work,))
        else:
            threading.Thread(target=work, name="waltz-probe", daemon=True).start()


def unpatched(name: str) -> Any:
    """Returns a function of `_thread` that works with real threads, also after gevent's monkey-patching."""
    if _is_patched("threading"):
        return sys.modules["gevent.monkey"].get_original("_thread", name)
    return getattr(_thread, name)


def _is_importing() -> bool:
    return any(frame.f_code.co_name == "_find_and_load" for frame, _ in traceback.walk_stack(sys._getframe()))


def _is_patched(module: str) -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched(module))


def _with_own_hub(work: Callable[[], None]) -> None:
    hub = sys.modules["gevent"].get_hub()
    try:
        work()
    finally:
        hub.destroy(destroy_loop=True)
