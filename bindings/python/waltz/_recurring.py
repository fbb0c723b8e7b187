"""Recurring jobs: a chain of timers, each of which appends an event and schedules the next."""

from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from typing import TYPE_CHECKING, TypeAlias

from ._draft import Draft
from ._errors import Conflict, Trimmed
from ._functions import require_synchronous, resolved
from ._jobs import Job, Timer
from ._values import NOTHING, time_of
from ._workers import AsyncWorker, Worker

if TYPE_CHECKING:
    from ._async import AsyncClient
    from ._client import Client

Every: TypeAlias = timedelta | Callable[[datetime], datetime]
"""An interval, counted from 1970 in UTC, or a function that returns the first deadline after a time."""

# The first timer is appended on condition, so sending it again after a failover is safe.
_RETRIES = 10


class Schedule:
    """One chain. Its worker and its events have the same name."""

    def __init__(self, name: str, every: Every, partition: int) -> None:
        if not isinstance(every, timedelta):
            if not callable(every):
                raise TypeError(f"the schedule {name!r} needs a `timedelta` or a function, not {every!r}")
            require_synchronous(every, "every")
        elif every <= timedelta(0):
            raise ValueError(f"the interval of the schedule {name!r} has to be positive, not {every}")
        self.name, self._every, self._partition = name, every, partition
        self._timer = Timer(name, "next")

    async def start(self, client: "Client | AsyncClient") -> Worker | AsyncWorker:
        """Starts the chain unless the log has it, and then its worker. With a blocking client this never suspends."""
        await self._schedule_once(client, self._following(datetime.now(timezone.utc)))
        worker: Worker | AsyncWorker = await resolved(client.worker(self.name, concurrency=1)(self._tick))
        return worker

    async def _schedule_once(self, client: "Client | AsyncClient", first: datetime) -> None:
        """Retention keeps a pending timer, so a chain that has begun is also found in a trimmed log."""
        partition, timer, after = self._partition, self._timer.at(first), NOTHING
        query = self._timer._query()
        while True:
            try:
                found = await resolved(client.history(partition, query, after=after, newest_first=True, limit=1))
                if not found.transactions:
                    await resolved(
                        client.append_group(partition, [timer], unless=query, at=found.mark, retries=_RETRIES)
                    )
                return
            except Trimmed as trimmed:
                after = trimmed.start
            except Conflict:
                continue

    def _tick(self, job: Job) -> None:
        due = time_of(int(job.transaction.labels["at"]))
        job.append_group([self._timer.at(self._following(due)), Draft(due.isoformat(), event=self.name)])

    def _following(self, time: datetime) -> datetime:
        if isinstance(self._every, timedelta):
            return time + self._every - (time - time_of(0)) % self._every
        following = self._every(time)
        # A deadline that does not advance would fill the log with events.
        if not isinstance(following, datetime) or following.utcoffset() is None or following <= time:
            raise ValueError(
                f"the function of the schedule {self.name!r} returned {following!r} for {time}: "
                "it has to return a later `datetime` with a time zone"
            )
        return following
