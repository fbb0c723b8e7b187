"""Applies a whole log to a new database, to test new code against it or to replace a lost database."""

import asyncio
from collections.abc import Callable
from typing import Any

from .._execution.callbacks import Callbacks
from .asynchronous import AsyncClient
from .blocking import Client
from .connection import Server
from .progress import RebuildProgress, progress_of

type OnProgress = Callable[[RebuildProgress], object] | None


def replay(
    callbacks: Callbacks,
    server: Server = None,
    *,
    adopt: bool = False,
    progress: OnProgress = None,
    lazy: bool = False,
    threads: int = 4,
    **settings: object,
) -> RebuildProgress:
    """Applies all that the log has now, and returns the last report. `progress` gets one about once a second.

    A replay changes nothing in the cluster, and needs only the role `reader`. It raises `Refused` if `apply` keeps
    failing, if the log is empty, or if the database has applied a log before. `adopt` accepts such a database, for a
    restored backup or an interrupted replay. `connect` describes the other arguments.
    """
    client = Client(server, callbacks, lazy, threads, 0, settings, None)
    try:
        reports = client._native.ask("replay", bool(adopt), client._marks)
        while True:
            report = progress_of(reports.ask("next"))
            if progress is not None:
                progress(report)
            if report.caught_up:
                return report
    finally:
        client.close()


async def replay_async(
    callbacks: Callbacks,
    server: Server = None,
    *,
    adopt: bool = False,
    progress: OnProgress = None,
    lazy: bool = False,
    threads: int = 4,
    **settings: object,
) -> RebuildProgress:
    """Like `replay`, for callbacks that run in this event loop."""
    client = AsyncClient(server, callbacks, lazy, threads, 0, settings, asyncio.get_running_loop())
    try:
        reports = await client._ask("replay", bool(adopt), client._marks)
        while True:
            report = progress_of(await client._calls.ask(reports, "next"))
            if progress is not None:
                progress(report)
            if report.caught_up:
                return report
    finally:
        await client.close()


def replay_arguments(connect_arguments: dict[str, Any]) -> dict[str, Any]:
    """Leaves out the arguments of `connect` that only a serving client has."""
    return {name: value for name, value in connect_arguments.items() if name not in ("checks", "close_timeout")}
