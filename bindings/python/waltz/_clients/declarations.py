"""Workers and schedules that an application declares at import, for its framework to start later."""

import inspect
from annotationlib import Format
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from .._execution.decision import Decision
from .._execution.jobs import Job
from .._support.functions import require_function, require_synchronous, resolved
from .asynchronous import AsyncClient
from .blocking import Client
from .recurring import AsyncScheduleWorker, Every, Schedule, ScheduleWorker, Zone
from .workers import Handler, WorkerOptions, _parse

type AdaptDecision = Callable[[Callable[..., Any]], Callable[[Decision], Any]]


class _Worker(NamedTuple):
    name: str
    handler: Callable[..., object]
    options: WorkerOptions
    snapshot: bool


def _adapting(function: Callable[..., object], adapt_decision: AdaptDecision) -> Callable[..., object]:
    def handle(job: Job, *arguments: object) -> object:
        job._adapt = adapt_decision
        return function(job, *arguments)

    return handle


class Declarations:
    """`in_snapshot` names the arguments of a handler that has a snapshot. Other handlers get only the job."""

    def __init__(self, in_snapshot: Sequence[str], *, can_await: bool) -> None:
        self._arguments = {True: in_snapshot, False: ["job"]}
        self._require = require_function if can_await else require_synchronous
        self._declared: dict[str, _Worker | Schedule] = {}
        self.are_running = False

    def worker[H: Callable[..., object]](self, name: str, snapshot: bool, options: WorkerOptions) -> Callable[[H], H]:
        """Checks now what would otherwise fail every job, and returns the decorator."""
        if not isinstance(name, str):
            raise TypeError('a worker needs a name: write `worker("name")`')
        _parse(name, options)
        if (on_exhausted := options.get("on_exhausted")) is not None:
            self._require(on_exhausted, "on_exhausted")
        snapshot = snapshot and options.get("reads_rows", True)

        def declare(handler: H) -> H:
            self._require(handler, "handler")
            arguments = self._arguments[bool(snapshot)]
            try:
                # A decorator may supply some of the arguments of the function that it wraps.
                # Its annotations may name types that are imported only for type checkers.
                inspect.signature(handler, follow_wrapped=False, annotation_format=Format.FORWARDREF).bind(*arguments)
            except TypeError:
                raise TypeError(f"the handler of worker {name!r} has to take ({', '.join(arguments)})") from None
            self._add(_Worker(name, handler, options, snapshot))
            return handler

        return declare

    def recur(self, name: str, every: Every, partition: int, zone: Zone, make_up: bool) -> None:
        self._add(Schedule(name, every, partition, zone, make_up))

    async def start(
        self,
        client: Client | AsyncClient,
        names: Iterable[str] | None,
        in_snapshot: Callable[[Callable[..., object]], Handler],
        adapt_decision: AdaptDecision,
        started: Callable[[Any], object] = lambda _: None,
    ) -> None:
        """Starts the named workers, or all, and passes each to `started`. With a blocking client this never suspends.

        `in_snapshot` wraps a handler, and `adapt_decision` the function of `Job.finish_with`. The caller resets
        `are_running` when it has closed the workers.
        """
        chosen = self._choose(names)
        self.are_running = True
        # A worker that starts at the log's end must not miss the first event of a schedule.
        for one in sorted(chosen, key=lambda one: isinstance(one, Schedule)):
            if isinstance(one, _Worker):
                handler = in_snapshot(one.handler) if one.snapshot else one.handler
                options = one.options.copy()
                if options.get("reads_rows", True):
                    handler = _adapting(handler, adapt_decision)
                    if (on_exhausted := options.get("on_exhausted")) is not None:
                        options["on_exhausted"] = _adapting(on_exhausted, adapt_decision)
                started(await resolved(client.worker(one.name, **options)(handler)))
            elif isinstance(client, AsyncClient):
                started(await AsyncScheduleWorker(client, one))
            else:
                started(ScheduleWorker(client, one))

    def _choose(self, names: Iterable[str] | None) -> list[_Worker | Schedule]:
        if isinstance(names, str):
            raise TypeError(f"workers are chosen with a list of names, not with the string {names!r}")
        chosen = dict.fromkeys(self._declared if names is None else names)
        if unknown := chosen.keys() - self._declared.keys():
            raise ValueError(f"no worker {min(unknown)!r} is declared; there are {sorted(self._declared)}")
        return [self._declared[name] for name in chosen]

    def _add(self, declared: _Worker | Schedule) -> None:
        if declared.name in self._declared:
            raise ValueError(f"{declared.name!r} is declared twice: each worker and schedule needs a name of its own")
        if self.are_running:
            raise RuntimeError(
                f"{declared.name!r} is declared after the workers have started, so it would never run: "
                "import its module earlier"
            )
        self._declared[declared.name] = declared
