"""Bounded waits for what other processes do."""

import os
import time
from collections.abc import Callable

from waltz_testkit.waiting import TIMEOUT, until

__all__ = ["IS_LONG", "TIMEOUT", "allow_time_for", "until"]

IS_LONG = os.environ.get("WALTZ_TEST_LONG") == "1"
"""Whether the run has time for every variant of the scenarios."""


def allow_time_for(condition: Callable[[], object], seconds: float) -> None:
    """Gives a race the time to go wrong. Returns as soon as the condition holds, and does not fail if it never does."""
    deadline = time.monotonic() + seconds
    until(lambda: condition() or time.monotonic() > deadline, "the time to pass")
