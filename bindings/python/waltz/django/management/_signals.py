"""Lets SIGTERM end a management command as Ctrl-C does."""

import contextlib
import signal
import threading
from collections.abc import Iterator


@contextlib.contextmanager
def first_sigterm_as_interrupt() -> Iterator[None]:
    """A process may get SIGTERM both from its supervisor and with its group. The second must not end running jobs."""

    def interrupt(*_: object) -> None:
        signal.signal(signal.SIGTERM, lambda *_: None)
        raise KeyboardInterrupt

    with contextlib.ExitStack() as restore:
        # Only the main thread can handle signals.
        if threading.current_thread() is threading.main_thread():
            restore.callback(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, interrupt))
        yield
