"""Reads and changes entities, with the blocking and the asyncio client."""

import copy
import weakref
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Self

from .._errors import Unreadable, WouldDeadlock
from .._execution.caller import handled_job, is_in_tried_decision
from .._execution.draft import Repeated
from .._execution.jobs import Job
from .._gevent import thread_or_greenlet
from .._native import Transaction, library
from .._support.changes import NotUnderstood, encode_all
from .._support.tracing import label_pairs
from .._values import Data, micros, partition_of
from .connection import Connection
from .entity import Entity
from .entity_call import Call, Condition
from .entity_type import EntityType
from .entity_worker import EntityWorker

type _HandleOf[C] = _Handle[Entity[C]]
"""As the type of `self`, it lets a type checker find the changes `C` that the handle's entity type declares."""


class EntityRef[E: Entity, C = Any]:
    """Names one entity for `Client.decide`. A handle returns it for a key, as in `wallets["ada"]`."""

    __slots__ = ("_address", "_handle")

    if TYPE_CHECKING:
        # This makes `C` invariant. Otherwise a type checker would widen it to fit any change that a decision returns.
        def _invariant(self, change: C) -> C: ...

    def __init__(self, handle: _Handle[E], key: str) -> None:
        if not isinstance(key, str):
            raise TypeError(f"the key of an entity has to be a string, not {type(key).__name__}")
        self._handle = handle
        self._address = handle._number, key, handle._type.home(key)

    @property
    def key(self) -> str:
        return self._address[1]

    def __repr__(self) -> str:
        return f"<{self._handle._kind} entity {self.key!r}>"


class _Handle[E: Entity]:
    """Keeps a type open in the client's `EntityWorker`. Its cached states are freed when the handle is forgotten."""

    # Otherwise `in` and `for` would call `__getitem__` with numbers.
    __iter__ = None

    def __init__(
        self, client: Connection, type: type[E], partitions: int, capacity: int | None, snapshots: int | None
    ) -> None:
        entity_type = EntityType(type, snapshots)
        self._client = client
        self._type = type
        self._partitions = partitions
        self._kind = entity_type.kind
        self._codec = entity_type.codec
        self._worker = client._entity_worker.get()
        self._number = self._worker.open(entity_type, partitions, capacity)
        self._job: int | None = None
        self._owner: _Handle[E] | None = None
        weakref.finalize(self, self._worker.close, self._number).atexit = False
        if client._entity_checks is not None:
            client._entity_checks.append(self._check)

    def __getitem__[C](self: _HandleOf[C], key: str) -> EntityRef[E, C]:
        """Names the entity with this key, for `Client.decide`. It reads nothing."""
        return EntityRef(self, key)  # type: ignore[arg-type]

    def partition(self, key: str) -> int:
        """Returns the partition that stores an entity's history."""
        return partition_of(self._type.home(key), self._partitions)

    def within(self, job: Job) -> Self:
        """Returns a handle whose decisions are committed together with a job's completion, exactly once.

        They return at once, and count only if the handler returns. If an entity changes before the commit, the job runs
        again. The entities must be in the job's partition, and a job can't use an entity again after it has changed it.
        """
        if not isinstance(job, Job):
            raise TypeError(f"`within` needs the `Job` of a handler, not {type(job).__name__}")
        handle = copy.copy(self)
        # The type is closed when the original handle is forgotten.
        handle._job = job._asker.ask("number")
        handle._owner = self
        return handle

    def changes[C](self: _HandleOf[C], transaction: Transaction) -> list[tuple[str, C]]:
        """Returns the changes that entities of this type take from a transaction, each with its entity's key.

        Raises `Unreadable` for a change that this program doesn't understand completely.
        """
        found = library.ask(
            "entity_changes", self._kind, transaction.partition, transaction.id,
            transaction.data, transaction.event, transaction.labels.items(), transaction.locks,
        )  # fmt: skip
        return [(key, self._decode(data, transaction)) for key, data in found]

    def _decode(self, data: bytes, transaction: Transaction) -> Any:
        try:
            return self._decode_by_rule(data, transaction)
        except NotUnderstood as error:
            place = transaction.partition, transaction.id
            message = f"transaction {place[1]} of partition {place[0]} has an unreadable {self._kind} change: {error}"
            raise Unreadable(message, *place) from error

    def _decode_by_rule(self, data: bytes, transaction: Transaction) -> Any:
        """Looking up whether the transaction has to be read strictly costs a search, so that comes last."""
        try:
            return self._codec.decode(data, True)
        except NotUnderstood:
            change = self._codec.decode(data, False)
            if self._worker.native.ask("is_strict", self._number, transaction.partition, transaction.id):
                raise
            return change

    def _check(self, by_default: bool) -> None:
        if (failure := self._worker.native.ask("check", self._number, by_default)) is not None:
            raise AssertionError(failure)

    def _refs(self, keys: Sequence[str]) -> Sequence[EntityRef[E]]:
        if isinstance(keys, str):
            raise TypeError("`keys` has to be a list of keys, not one string")
        return [EntityRef(self, key) for key in keys]

    def _address(self, key: str) -> tuple[int, str, str]:
        """Returns the type, key and home, for a call that is about to wait for the entity."""
        entity = EntityRef(self, key)
        _refuse_deadlock(entity, self._job)
        return entity._address


class Entities[E: Entity](_Handle[E]):
    """The entities of one type, created by `Client.entities`. Any number of threads may share it.

    A call whose `timeout` passes raises `TimedOut` if it has appended nothing, and otherwise `InDoubt`.
    """

    def decide[C, T](
        self: _HandleOf[C],
        key: str,
        decide: Callable[[E], tuple[Sequence[C], T]],
        *,
        request: str | None = None,
        fingerprint: Data | None = None,
        store_answer: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Runs `decide` on a copy of the entity's latest state, and appends the changes.

        `decide` returns a list of changes, and a result for the caller. To decline, it returns no changes or raises an
        exception, which the caller gets. A change that would not come back from its JSON as it was raises `ValueError`,
        or `TypeError` if it is untyped and `json.dumps` refuses its type. `decide` runs on the client's thread for
        entities, and again after a conflict, so it must not block or have side effects. Decisions that wait for the
        same entity run in call order, and are committed together. If `apply` raises an exception for a new change,
        nothing is appended, and the call raises a `ValueError` with that exception as its `__cause__`.

        A `request` name makes the call safe to retry: once a decision with that name has appended something, the call
        raises `Repeated`. With `store_answer`, the result is stored as JSON and becomes `Repeated.answer`. A
        `fingerprint`, such as the body of an HTTP request, is stored as a hash. If a retry has another one, the name
        was reused for a different request, and the call raises `Refused`.
        """
        call = Call(decide, True, False, store_answer)
        result: T = run(self._client, (EntityRef(self, key),), call, request, fingerprint, timeout)
        return result

    def decide_together[C, T](
        self: _HandleOf[C],
        keys: Sequence[str],
        decide: Callable[..., tuple[Sequence[Sequence[C]], T]],
        *,
        request: str | None = None,
        fingerprint: Data | None = None,
        store_answer: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Like `decide`, for several entities of one partition, whose changes are appended atomically.

        `decide` gets one argument for each key, and returns one list of changes for each. `Client.decide` takes
        entities of several types.
        """
        call = Call(decide, False, False, store_answer)
        result: T = run(self._client, self._refs(keys), call, request, fingerprint, timeout)
        return result

    def decide_with[C, T](
        self: _HandleOf[C],
        keys: str | Sequence[str],
        decide: Callable[..., tuple[Sequence[C] | Sequence[Sequence[C]], T]],
        *,
        request: str | None = None,
        fingerprint: Data | None = None,
        store_answer: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Like `decide` for one key, or `decide_together` for a list, for a decision that carries more than changes.

        `decide` gets `Attachments` as its last argument, to add timers, messages, other transactions, tags, labels, a
        condition or a request name. With a condition, or a write or read lock of its own as in a timer's cancellation,
        a decision is not committed together with others.
        """
        call = Call(decide, isinstance(keys, str), True, store_answer)
        entities = (EntityRef(self, keys),) if isinstance(keys, str) else self._refs(keys)
        result: T = run(self._client, entities, call, request, fingerprint, timeout)
        return result

    def read(self, key: str, *, timeout: float | None = None) -> E:
        """Returns a copy of the entity's latest state, which includes everything committed before the call."""
        return self.decide(key, lambda state: ([], state), timeout=timeout)

    def wait_until(self, key: str, condition: Callable[[E], object], *, timeout: float) -> E:
        """Waits until the entity's state meets a condition, and returns a copy of that state.

        The condition runs like a decision: on the latest state, and again after any instance has changed the entity. A
        state that lasts only briefly may be missed. Raises `TimedOut` after `timeout`, or what the condition raises.
        """
        call = Condition(condition)
        with self._worker.running_call(call):
            self._worker.native.ask("wait_until", *self._address(key), call.number, micros(timeout), self._job)
        state: E = call.result()
        return state

    def repair[C](
        self: _HandleOf[C], key: str, id: int, changes: Sequence[C], *, reason: str, timeout: float | None = None
    ) -> None:
        """Unblocks an entity that raises `Unreadable`: `changes` take the place of its changes in transaction `id`.

        Pass no changes to skip the transaction. The repair and its reason are appended to the log, and every instance
        rebuilds the entity. Raises `Refused` if the entity can be read, for example because it is already repaired.
        """
        encoded = encode_all(self._codec, changes, {})
        self._worker.native.ask("repair", *self._address(key), id, encoded, reason, micros(timeout))

    def wait_applied(self, key: str, *, timeout: float | None = None) -> None:
        """Waits until the client's `ReadModel` has all changes of an entity that were committed before the call.

        Decisions don't wait for the read model, so call this before a query that has to show one. Raises `TimedOut`
        after `timeout`, which defaults to the client's `request_timeout`.
        """
        self._worker.native.ask("wait_until_applied", *self._address(key), micros(timeout))


class AsyncEntities[E: Entity](_Handle[E]):
    """The entities of one type, created by `AsyncClient.entities`. Its methods mirror those of `Entities`.

    Decisions are plain functions, and run on a thread outside the event loop. A cancelled call may still commit, and
    you won't be told. To learn the outcome, use `timeout`.
    """

    async def decide[C, T](
        self: _HandleOf[C],
        key: str,
        decide: Callable[[E], tuple[Sequence[C], T]],
        *,
        request: str | None = None,
        fingerprint: Data | None = None,
        store_answer: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Runs `decide` on a copy of the entity's latest state, and appends the changes."""
        call = Call(decide, True, False, store_answer)
        result: T = await run_async(self._client, (EntityRef(self, key),), call, request, fingerprint, timeout)
        return result

    async def decide_together[C, T](
        self: _HandleOf[C],
        keys: Sequence[str],
        decide: Callable[..., tuple[Sequence[Sequence[C]], T]],
        *,
        request: str | None = None,
        fingerprint: Data | None = None,
        store_answer: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Like `decide`, for several entities of one partition, whose changes are appended atomically."""
        call = Call(decide, False, False, store_answer)
        result: T = await run_async(self._client, self._refs(keys), call, request, fingerprint, timeout)
        return result

    async def decide_with[C, T](
        self: _HandleOf[C],
        keys: str | Sequence[str],
        decide: Callable[..., tuple[Sequence[C] | Sequence[Sequence[C]], T]],
        *,
        request: str | None = None,
        fingerprint: Data | None = None,
        store_answer: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Like `decide` for one key, or `decide_together` for a list. `decide` also gets `Attachments`."""
        call = Call(decide, isinstance(keys, str), True, store_answer)
        entities = (EntityRef(self, keys),) if isinstance(keys, str) else self._refs(keys)
        result: T = await run_async(self._client, entities, call, request, fingerprint, timeout)
        return result

    async def read(self, key: str, *, timeout: float | None = None) -> E:
        """Returns a copy of the entity's latest state, which includes everything committed before the call."""
        return await self.decide(key, lambda state: ([], state), timeout=timeout)

    async def wait_until(self, key: str, condition: Callable[[E], object], *, timeout: float) -> E:
        """Waits until the entity's state meets a condition, which is a plain function, and returns that state."""
        call = Condition(condition)
        with self._worker.running_call(call):
            arguments = *self._address(key), call.number, micros(timeout), self._job
            await self._client._calls.ask(self._worker.native, "wait_until", arguments)
        state: E = call.result()
        return state

    async def repair[C](
        self: _HandleOf[C], key: str, id: int, changes: Sequence[C], *, reason: str, timeout: float | None = None
    ) -> None:
        """Unblocks an entity that raises `Unreadable`: `changes` take the place of its changes in transaction `id`."""
        arguments = *self._address(key), id, encode_all(self._codec, changes, {}), reason, micros(timeout)
        await self._client._calls.ask(self._worker.native, "repair", arguments)

    async def wait_applied(self, key: str, *, timeout: float | None = None) -> None:
        """Waits until the client's `ReadModel` has all changes of an entity that were committed before the call."""
        await self._client._calls.ask(self._worker.native, "wait_until_applied", (*self._address(key), micros(timeout)))


def run(
    client: Connection,
    entities: Sequence[EntityRef[Any]],
    call: Call,
    request: str | None,
    fingerprint: Data | None,
    timeout: float | None,
) -> Any:
    """Performs any form of `decide` for a blocking client."""
    arguments = _arguments(client, entities, call, request, fingerprint, timeout)
    worker = entities[0]._handle._worker
    worker.calls[call.number] = call
    try:
        repeat = worker.native.ask("decide", *arguments)
    except ValueError as error:
        call.add_cause(error)
        raise
    finally:
        del worker.calls[call.number]
    if repeat is not None:
        raise _repeated(entities[0], *repeat)
    return call.result()


async def run_async(
    client: Connection,
    entities: Sequence[EntityRef[Any]],
    call: Call,
    request: str | None,
    fingerprint: Data | None,
    timeout: float | None,
) -> Any:
    """Performs any form of `decide` for an asyncio client."""
    arguments = _arguments(client, entities, call, request, fingerprint, timeout)
    worker = entities[0]._handle._worker
    worker.calls[call.number] = call
    try:
        repeat = await client._calls.ask(worker.native, "decide", arguments)
    except ValueError as error:
        call.add_cause(error)
        raise
    finally:
        del worker.calls[call.number]
    if repeat is not None:
        raise _repeated(entities[0], *repeat)
    return call.result()


def _arguments(
    client: Connection,
    entities: Sequence[EntityRef[Any]],
    call: Call,
    request: str | None,
    fingerprint: Data | None,
    timeout: float | None,
) -> tuple[object, ...]:
    """Checks a call, and returns the arguments of the native `decide`."""
    if not isinstance(entities, (tuple, list)):
        raise TypeError(f"the entities of a decision have to be a tuple or a list, not {type(entities).__name__}")
    if not entities:
        raise ValueError("a decision needs at least one entity")
    if request is None and (call.stores_answer or fingerprint is not None):
        raise ValueError("`fingerprint` and `store_answer` belong to a named request: pass `request` too")
    addresses = []
    job = None
    for entity in entities:
        if not isinstance(entity, EntityRef):
            raise TypeError(f'an entity is named by its handle and key, as in `wallets["ada"]`, not by {entity!r}')
        handle = entity._handle
        if handle._client is not client:
            raise ValueError(f"{entity!r} belongs to another client: get all handles from the client that decides")
        if handle._job is not None:
            if job not in (None, handle._job):
                raise ValueError("a decision can be part of only one job, but its handles are `within` different ones")
            job = handle._job
        addresses.append(entity._address)
    _refuse_deadlock(entities[0], job)
    limit = None if timeout is None else micros(timeout)
    return call.number, addresses, job, limit, request, fingerprint, handled_job(), label_pairs(None)


def _refuse_deadlock(entity: EntityRef[Any], job: int | None) -> None:
    """Checks a call that is about to wait for an entity."""
    handle = entity._handle
    handle._worker.native.check_process()
    if EntityWorker.running and thread_or_greenlet() in EntityWorker.running:
        raise WouldDeadlock("an entity's code can't wait for entities: read them first, or pass all to `Client.decide`")
    # The native library moves a job's final decision out of its trial.
    if handle._client._deadlocks.callbacks and not (job is not None and is_in_tried_decision()):
        handle._client._deadlocks.before_applied(handle.partition(entity.key))


def _repeated(entity: EntityRef[Any], id: int, answer: str | None) -> Repeated:
    handle = entity._handle
    return Repeated(id, (handle._client._native, handle.partition(entity.key)), answer)
