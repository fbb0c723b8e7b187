"""Passes schedules to the native library, which runs them, and calls their deadline functions for it."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta, timezone
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

from .._errors import failure_of
from .._native import Object, library
from .._support.functions import require_synchronous, resolved, run_blocking
from .._support.thread_hooks import end_thread, hooked_task
from .._values import since_1970, time_of
from .workers import AsyncWorker, Worker

if TYPE_CHECKING:
    from .asynchronous import AsyncClient
    from .blocking import Client

type Every = timedelta | str | Callable[[datetime], datetime]
"""An interval counted from 1970 in UTC, a cron expression, or a function that returns the deadline after a time."""
type Zone = str | ZoneInfo | timezone | None
"""The time zone of a cron expression, such as "Europe/Berlin". `None` means UTC."""


def _zone_text(zone: Zone) -> str | None:
    if isinstance(zone, timezone):
        # Its name is only a label. "CET", for one, also names a zone that has summer time.
        zone = timezone(zone.utcoffset(None))
    return None if zone is None else str(zone)


class Schedule:
    """A declared schedule. Its worker and its events have the same name."""

    def __init__(self, name: str, every: Every, partition: int, zone: Zone, make_up: bool) -> None:
        rule: int | str | None = None
        if isinstance(every, timedelta):
            rule = every // timedelta(microseconds=1)
        elif isinstance(every, str):
            rule = every
        elif callable(every):
            require_synchronous(every, "every")
            self._function = every
        else:
            raise TypeError(
                f"the schedule {name!r} needs a `timedelta`, a cron expression or a function, not {every!r}"
            )
        self.name = name
        self._options = [name, rule, False, _zone_text(zone), bool(make_up), partition, False]
        if rule is not None:
            # A framework declares schedules at import, where a mistake is easiest to find.
            library.ask("next_deadline", since_1970(datetime.now(UTC)), None, self._options)

    async def open(self, client: Object, ask: Callable[..., Any]) -> Object:
        """Returns the running native schedule. `ask` calls a native object, and may return an awaitable."""
        native: Object = await resolved(ask(client, "schedule", (self._options,)))
        error = None
        try:
            while question := await resolved(ask(native, "open", ())):
                error = self.answer(*question)
        except ValueError:
            if error is None:
                raise
            raise error from None
        return native

    def answer(self, after: int, question: Object) -> BaseException | None:
        """Calls the deadline function. Returns its exception, which the native library also gets."""
        try:
            deadline = self._function(time_of(after))
            if not isinstance(deadline, datetime) or deadline.utcoffset() is None:
                raise ValueError(
                    f"the function of the schedule {self.name!r} returned {deadline!r} for {time_of(after)}: "
                    "it has to return a later `datetime` with a time zone"
                )
            question.ask("deadline", since_1970(deadline))
        except BaseException as error:
            question.ask("fail", *failure_of(error))
            return error
        return None


def _no_handler(_: object) -> None:
    raise TypeError("the worker of a schedule has no handler, because the native library handles its timers")


class ScheduleWorker(Worker):
    """Runs a schedule. It has a thread for the deadline function in place of handlers."""

    def __init__(self, client: Client, schedule: Schedule) -> None:
        self._schedule = schedule
        super().__init__(client, schedule.name, {}, _no_handler)

    def _open(self, arguments: tuple[object, ...]) -> tuple[Object, int]:
        opening = self._schedule.open(self._client._native, lambda target, call, given: target.ask(call, *given))
        return run_blocking(opening), 0

    def _work(self, runner: Object) -> None:
        try:
            while question := runner.ask_in_background("next"):
                with hooked_task():
                    self._schedule.answer(*question)
        finally:
            end_thread()


class AsyncScheduleWorker(AsyncWorker):
    """Like `ScheduleWorker`. The deadline function runs in the event loop."""

    def __init__(self, client: AsyncClient, schedule: Schedule) -> None:
        self._schedule = schedule
        super().__init__(client, schedule.name, {}, _no_handler)

    async def _open(self, arguments: tuple[object, ...]) -> tuple[Object, int]:
        return await self._schedule.open(self._client._native, self._client._calls.ask), 0

    async def _work(self, runner: Object, timeout: float) -> None:
        while question := await self._client._calls.ask(runner, "next"):
            self._schedule.answer(*question)
