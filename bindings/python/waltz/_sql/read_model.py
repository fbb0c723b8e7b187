"""`ReadModel`, which turns the transactions that the native client has resolved into calls of the application."""

import copy
import inspect
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from .._native import library
from .._support.entity_format import decode, kind_of
from .._support.functions import awaited, finished, require_function
from .._values import partition_of
from .lease import Applied

if TYPE_CHECKING:
    from .._clients.entity import Entity


class _Part(NamedTuple):
    """What a read model does with the changes of one entity type."""

    kind: str
    home: Callable[[str], str]
    function: Callable[..., object]
    takes_batches: bool


class ReadModel:
    """Keeps tables up to date with the changes of entities. Pass it to a database in place of its `apply` function.

    `apply` gets a key and a change, as `json.loads` returns it. Or else `apply_batch` gets a list of consecutive pairs
    of key and change, to save round trips. Either also gets what the database passes to any `apply`: its statements or
    its session, and nothing in Django. For an `AsyncDatabase` it is a coroutine function. `+` combines the read models
    of several entity types.

    The function gets each change exactly once and in the order of its partition, and a repair's changes in the place of
    those that they replace. It may be retried, so it must have no other side effects. If it raises, its partition is
    stalled until the change applies or is repaired. If it has applied a change that is repaired later, the read model
    stops at the repair, and has to be rebuilt.

    The client's decisions on entities don't wait for the read model. `Entities.wait_applied` does.
    """

    def __init__(
        self,
        type: "type[Entity]",
        apply: Callable[..., object] | None = None,
        *,
        apply_batch: Callable[..., object] | None = None,
    ) -> None:
        function = apply or apply_batch
        if function is None or (apply is not None and apply_batch is not None):
            raise TypeError("a `ReadModel` needs either `apply` or `apply_batch`")
        require_function(function, "apply")
        self._parts = [_Part(kind_of(type), type.home, function, takes_batches=apply is None)]

    def __add__(self, other: "ReadModel") -> "ReadModel":
        if not isinstance(other, ReadModel):
            return NotImplemented
        return self._with_parts(self._parts + other._parts)

    def __call__(self, applied: Applied, *rows: object) -> None:
        """Only the database calls this."""
        for call in self._calls(applied, rows):
            finished(call(), "apply")

    async def _call_async(self, applied: Applied, *rows: object) -> None:
        for call in self._calls(applied, rows):
            if not inspect.isawaitable(applying := call()):
                raise TypeError("the function of a read model for an `AsyncDatabase` must be declared with `async def`")
            await awaited(applying, "apply")

    def _wrapped(self, wrap: Callable[[Callable[..., object]], Callable[..., object]]) -> "ReadModel":
        """Returns the same read model with a decorator around each function."""
        return self._with_parts([part._replace(function=wrap(part.function)) for part in self._parts])

    def _with_parts(self, parts: list[_Part]) -> "ReadModel":
        other = copy.copy(self)
        other._parts = parts
        return other

    def _calls(self, applied: Applied, rows: tuple[object, ...]) -> Iterator[Callable[[], object]]:
        transactions = applied if isinstance(applied, list) else [applied]
        runs = library.ask("read_model_changes", [(it.partition, it.event, it.data) for it in transactions])
        for index, partition, partitions, encoded in runs:
            part = self._parts[index]
            changes = [
                (key, _decode(part.kind, key, data))
                for key, data in encoded
                if partitions is None or partition_of(part.home(key), partitions) == partition
            ]
            if not part.takes_batches:
                yield from (partial(part.function, key, change, *rows) for key, change in changes)
            elif changes:
                yield partial(part.function, changes, *rows)


def _decode(kind: str, key: str, data: bytes) -> Any:
    try:
        return decode(data)
    except ValueError as error:
        raise ValueError(
            f"a change of the {kind} entity {key!r} is not JSON: {error}. The read model continues once `repair` has "
            "replaced it"
        ) from error
