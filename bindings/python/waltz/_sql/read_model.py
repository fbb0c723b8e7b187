"""`ReadModel`, which turns the transactions that the native client has resolved into calls of the application."""

import contextlib
import copy
import inspect
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any, NamedTuple

from .._errors import Closed, DatabaseWentBack, NotYetKnown, TimedOut, failure_of
from .._native import Transaction, library
from .._support.changes import Codec, NotUnderstood, codec_of
from .._support.entity_format import kind_of
from .._support.functions import awaited, finished, require_function
from .._values import partition_of
from .lease import Applied

if TYPE_CHECKING:
    from .._clients.entity import Entity

_Calls = Iterable[Callable[[], object]]

_EPOCH = datetime.fromtimestamp(0, UTC)


class ChangeOrigin(NamedTuple):
    """The transaction that has committed a change. A repair's changes have the origin of those that they replace."""

    partition: int
    id: int
    """The transaction. It may hold the changes of several decisions."""
    time: datetime
    """The commit time in UTC. It is the Unix epoch if 0.1.0 (01b2313) wrote the transaction."""


class _Part(NamedTuple):
    """What a read model does with the changes of one entity type."""

    kind: str
    codec: Codec
    home: Callable[[str], str]
    function: Callable[..., object]
    takes_batches: bool
    takes_origins: bool


class ReadModel:
    """Keeps tables up to date with the changes of entities. Pass it to a database in place of its `apply` function.

    `apply` gets a key and a change, as `Entity.apply` gets it. Or else `apply_batch` gets a list of consecutive pairs
    of key and change, to save round trips. Either also gets what the database passes to any `apply`: its statements or
    its session, and nothing in Django. For an `AsyncDatabase` it is a coroutine function. `+` combines the read models
    of several entity types.

    With `with_origin`, a `ChangeOrigin` follows each change, so `apply_batch` gets triples.

    `erase` gets the id of each erased person in the order of the log, once for each partition, and has to blank the
    person's decrypted values. Without it, the client's vault refuses to decrypt.

    The function gets each change exactly once and in the order of its partition, and a repair's changes in the place of
    those that they replace. It may be retried, so it must have no other side effects. If it raises, its partition is
    stalled until the change applies, is repaired or is skipped. If it has applied a change that is repaired later, the
    read model stops at the repair, and has to be rebuilt. A change that this version can't decode completely is left to
    a newer instance.

    The client's decisions on entities don't wait for the read model, even if its database is down at the start.
    `Entities.wait_applied` does.
    """

    def __init__(
        self,
        type: type[Entity],
        apply: Callable[..., object] | None = None,
        *,
        apply_batch: Callable[..., object] | None = None,
        with_origin: bool = False,
        erase: Callable[..., object] | None = None,
    ) -> None:
        function = apply or apply_batch
        if function is None or (apply is not None and apply_batch is not None):
            raise TypeError("a `ReadModel` needs either `apply` or `apply_batch`")
        require_function(function, "apply")
        self._parts = [_Part(kind_of(type), codec_of(type), type.home, function, apply is None, with_origin)]
        self._erasers = [] if erase is None else [erase]
        for eraser in self._erasers:
            require_function(eraser, "erase")

    def __add__(self, other: ReadModel) -> ReadModel:
        if not isinstance(other, ReadModel):
            return NotImplemented
        return self._with(self._parts + other._parts, self._erasers + other._erasers)

    def __call__(self, applied: Applied, *rows: object) -> None:
        """Only the database calls this."""
        for suspect, calls in self._steps(applied, rows):
            with _naming(suspect):
                for call in calls:
                    finished(call(), "apply")

    async def _call_async(self, applied: Applied, *rows: object) -> None:
        for suspect, calls in self._steps(applied, rows):
            with _naming(suspect):
                for call in calls:
                    if not inspect.isawaitable(applying := call()):
                        raise TypeError(
                            "the functions of a read model for an `AsyncDatabase` must be declared with `async def`"
                        )
                    await awaited(applying, "apply")

    def _events(self) -> list[str]:
        kinds = [part.kind for part in self._parts]
        events: list[str] = library.ask("read_model_events", kinds, bool(self._erasers))
        return events

    def _wrapped(self, wrap: Callable[[Callable[..., object]], Callable[..., object]]) -> ReadModel:
        """Returns the same read model with a decorator around each function."""
        parts = [part._replace(function=wrap(part.function)) for part in self._parts]
        return self._with(parts, [wrap(eraser) for eraser in self._erasers])

    def _with(self, parts: list[_Part], erasers: list[Callable[..., object]]) -> ReadModel:
        other = copy.copy(self)
        other._parts = parts
        other._erasers = erasers
        return other

    def _steps(self, applied: Applied, rows: tuple[object, ...]) -> Iterator[tuple[str | None, _Calls]]:
        """Yields the calls of each step, with the name of its change if that has to be in any error."""
        transactions = applied if isinstance(applied, list) else [applied]
        for step in library.ask("read_model_steps", [(it.partition, it.event, it.data) for it in transactions]):
            if isinstance(step, str):
                yield None, [partial(eraser, step, *rows) for eraser in self._erasers]
                continue
            index, partition, partitions, suspect, encoded = step
            part = self._parts[index]
            if partitions is not None:
                encoded = [one for one in encoded if partition_of(part.home(one[0]), partitions) == partition]
            calls = _calls(part, encoded, transactions, rows)
            # A session holds statements back, and their error would be blamed on a later change.
            flushes = [one.flush for one in rows if suspect is not None and hasattr(one, "flush")]
            yield suspect, chain(calls, flushes)


def _calls(part: _Part, encoded: list[Any], transactions: list[Transaction], rows: tuple[object, ...]) -> _Calls:
    changes: list[tuple[object, ...]]
    changes = [(key, _decode(part, key, data, is_strict)) for key, data, is_strict, _ in encoded]
    if part.takes_origins:
        sources = (transactions[index] for *_, index in encoded)
        origins = (ChangeOrigin(one.partition, one.id, one.time or _EPOCH) for one in sources)
        changes = [(*change, origin) for change, origin in zip(changes, origins, strict=True)]
    if not part.takes_batches:
        yield from (partial(part.function, *change, *rows) for change in changes)
    elif changes:
        yield partial(part.function, changes, *rows)


@contextlib.contextmanager
def _naming(suspect: str | None) -> Iterator[None]:
    """The client finds the name of the change in the error's text, and offers to skip that change."""
    try:
        yield
    except Exception as error:
        if suspect is None or isinstance(error, DatabaseWentBack | Closed | TimedOut):
            raise
        if isinstance(error, NotYetKnown):
            raise NotYetKnown(f"{suspect}: {error}") from error
        raise RuntimeError(f"{suspect}: {failure_of(error)[1]}") from error


def _decode(part: _Part, key: str, data: bytes, is_strict: bool) -> Any:
    kind = part.kind
    try:
        return part.codec.decode(data, is_strict)
    except NotUnderstood as error:
        raise NotYetKnown(f"a change of the {kind} entity {key!r} can't be read: {error}") from error
    except ValueError as error:
        raise ValueError(
            f"a change of the {kind} entity {key!r} is not JSON: {error}. The read model continues once `repair` has "
            "replaced it"
        ) from error
