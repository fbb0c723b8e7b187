"""A bounded wait for what other processes do."""

import time
from collections.abc import Callable

TIMEOUT = 60.0
"""Only a failing test waits this many seconds."""


def until(condition: Callable[[], object], what: str, timeout: float = TIMEOUT) -> None:
    """Polls until the condition holds. `what` completes the sentence "timed out waiting for …"."""
    deadline = time.monotonic() + timeout
    pause = 0.002
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(pause)
        pause = min(2 * pause, 0.1)
