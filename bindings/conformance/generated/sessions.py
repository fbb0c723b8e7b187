"""The sessions beside the service: they migrate its tables, or hold locks on them."""

import contextlib
import threading
import time
from collections.abc import Callable
from typing import Any

from harness.servers import execute
from harness.waiting import TIMEOUT

from .case import Hold
from .engines import Engine
from .migrations.plan import Plan


def migrate(engine: Engine, plan: Plan, pause: float, is_ready: threading.Event) -> None:
    """Sets `is_ready` before the change takes effect, so that the next calls run into it."""

    def let_calls_begin() -> None:
        is_ready.set()
        time.sleep(pause)

    with contextlib.closing(engine.connect_operator()) as connection:
        for statement in plan.before:
            _execute_all(engine, connection, [statement])
        _execute_all(engine, connection, plan.change, before_last=let_calls_begin)
        for statement in plan.after:
            _execute_all(engine, connection, [statement])


def hold_lock(engine: Engine, hold: Hold, is_ready: threading.Event) -> None:
    with contextlib.closing(engine.connect_operator()) as connection:
        _execute_all(engine, connection, engine.locking(hold))
        is_ready.set()
        time.sleep(hold.seconds)


def _execute_all(
    engine: Engine, connection: Any, statements: list[str], before_last: Callable[[], None] = lambda: None
) -> None:
    """Starts over after a deadlock with the service, as an operator would."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            for statement in statements[:-1]:
                execute(connection, statement)
            before_last()
            execute(connection, statements[-1])
            return
        except engine.errors as error:
            if not engine.is_deadlock(error) or time.monotonic() > deadline:
                raise
            connection.rollback()
