"""What the tests of correct services share: concurrent callers, JSON events, and the choice of a database."""

import json
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from typing import Any

import django.db
import pytest

import waltz


def on(kind: str) -> pytest.MarkDecorator:
    """Runs a test on this kind of database."""
    return pytest.mark.parametrize("store", [kind], indirect=True)


def found(pattern: str) -> AbstractContextManager[object]:
    """Expects a failure of the checks whose message matches."""
    return pytest.raises(AssertionError, match=f"(?s)^(Replay|Lock) check: .*{pattern}")


def append(decision: waltz.Decision, event: str, locks: Iterable[waltz.Lock] = (), **fields: Any) -> None:
    """Appends the fields as JSON, with write locks."""
    decision.append(json.dumps(fields, default=str), event=event, write_locks=locks)


def at_once(submit: Callable[[Any], waltz.Decided[Any]], decisions: Iterable[Any]) -> int:
    """Submits each decision from a thread of its own, and returns how many have appended."""
    decisions = list(decisions)
    start = threading.Barrier(len(decisions))

    def call(decide: Any) -> bool:
        start.wait(60)
        try:
            return submit(decide).id is not None
        finally:
            django.db.connections.close_all()

    with ThreadPoolExecutor(len(decisions)) as threads:
        return sum(threads.map(call, decisions))
