"""Bounded waits for what other processes do."""

import time
from collections.abc import Callable

TIMEOUT = 60.0
"""Only a failing scenario waits this long."""


def until(condition: Callable[[], object], what: str) -> None:
    """Polls until the condition holds. `what` completes the sentence "timed out waiting for …"."""
    deadline, pause = time.monotonic() + TIMEOUT, 0.002
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(pause)
        pause = min(2 * pause, 0.05)
