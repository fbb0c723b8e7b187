"""Chooses the function that runs for a job: the handler, `on_exhausted`, or none."""

from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any

from .._errors import Unreadable
from .._execution.jobs import Exhaustion, Job
from .._support.evolution import declaration_of

if TYPE_CHECKING:
    from .entities import AsyncEntities, Entities

type EntitiesOption = Entities[Any] | AsyncEntities[Any] | Callable[[Any], Entities[Any] | AsyncEntities[Any]]
type OnExhausted = Callable[[Job, Exhaustion], object]


class Subscription:
    """The changes that a worker handles."""

    def __init__(self, client: object, entities: EntitiesOption, changes: Iterable[type] | None) -> None:
        handle = entities(client) if callable(entities) else entities
        if isinstance(handle, type) or getattr(handle, "_client", None) is not client:
            raise TypeError("`entities` has to be a handle from `entities` of the worker's client")
        self._entities = handle
        self._types = (object,) if changes is None else tuple(changes)
        for wanted in self._types:
            if not any(issubclass(known, wanted) for known in handle._codec.classes):
                raise TypeError(f"{wanted.__name__} is no change of {handle._type.__name__}, so it would cause no job")
        self.kind: str = handle._kind
        subscribed = () if changes is None else handle._codec.classes
        self.names = [declaration_of(known).name for known in subscribed if issubclass(known, self._types)]
        """The stored names of the changes, or none for all."""

    def choose_change(self, job: Job) -> bool:
        """Gives the job its change, and returns whether it has one for the handler."""
        return job._choose_change(partial(self._decode, job), self._types)

    def _decode(self, job: Job, data: bytes) -> object:
        try:
            return self._entities._decode(data, job.transaction)
        except Exception as error:
            raise Unreadable(str(error), job.partition, job.transaction.id) from error


class Dispatcher:
    def __init__(self, subscription: Subscription | None, on_exhausted: OnExhausted | None) -> None:
        self._subscription = subscription
        self._on_exhausted = on_exhausted

    def call(self, handler: Callable[[Job], object], job: Job) -> object:
        if self._subscription is not None and job._has_changes and not self._subscription.choose_change(job):
            return None
        if self._on_exhausted is not None and job._exhaustion is not None:
            return self._on_exhausted(job, job._exhaustion)
        return handler(job)
