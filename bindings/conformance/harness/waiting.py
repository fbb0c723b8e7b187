"""Bounded waits for what other processes do."""

import os
import time
from collections.abc import Callable

IS_LONG = os.environ.get("WALTZ_TEST_LONG") == "1"
"""Whether the run has time for every variant of the scenarios."""

TIMEOUT = 60.0
"""Only a failing scenario waits this long."""


def until(condition: Callable[[], object], what: str, timeout: float = TIMEOUT) -> None:
    """Polls until the condition holds. `what` completes the sentence "timed out waiting for …"."""
    deadline, pause = time.monotonic() + timeout, 0.002
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(pause)
        pause = min(2 * pause, 0.1)


def allow_time_for(condition: Callable[[], object], seconds: float) -> None:
    """Gives a race the time to go wrong. Returns as soon as the condition holds, and does not fail if it never does."""
    deadline = time.monotonic() + seconds
    until(lambda: condition() or time.monotonic() > deadline, "the time to pass")
