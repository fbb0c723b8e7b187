"""Lets the watchdog notice Ctrl-C while a driver blocks the main thread in C, where Python runs no signal handler."""

import contextlib
import os
import signal
import threading


class CtrlC:
    """A pipe that is Python's wakeup file descriptor for signals while the main thread uses a database."""

    def __init__(self) -> None:
        self._reader, self._writer = os.pipe()
        os.set_blocking(self._reader, False)
        os.set_blocking(self._writer, False)
        self._listeners = 0

    def listen(self) -> bool:
        """Returns false unless Ctrl-C raises `KeyboardInterrupt` in the caller, and the descriptor is free."""
        if not is_main_thread() or signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
            return False
        try:
            former = signal.set_wakeup_fd(self._writer, warn_on_full_buffer=False)
        except ValueError:
            # A subinterpreter gets no signals.
            return False
        if former not in (-1, self._writer):
            signal.set_wakeup_fd(former)
            return False
        # Python has handled any earlier signal already.
        self.take()
        self._listeners += 1
        return True

    def stop_listening(self) -> None:
        self._listeners -= 1
        # A snapshot may end on another thread, and an event loop may have set its own descriptor meanwhile.
        with contextlib.suppress(ValueError):
            if not self._listeners and (current := signal.set_wakeup_fd(-1)) != self._writer:
                signal.set_wakeup_fd(current)

    def take(self) -> bool:
        """Whether Ctrl-C was pressed since the last call."""
        try:
            return signal.SIGINT in os.read(self._reader, 4096)
        except OSError:
            return False


def is_main_thread() -> bool:
    return threading.get_ident() == threading.main_thread().ident
