"""The clients' methods that decide on entities of any types, with an overload for each number of entities."""

from collections.abc import Callable, Sequence
from typing import Any, TypedDict, Unpack, overload

from .._execution.attachments import Attachments
from .._values import Data
from .connection import Connection
from .entities import EntityRef, run, run_async
from .entity import Entity
from .entity_call import Call

# `A` to `F` are entity types, and `CA` to `CF` are the changes that they declare.
type Refs1[A: Entity, CA] = tuple[EntityRef[A, CA]]
type Refs2[A: Entity, CA, B: Entity, CB] = tuple[EntityRef[A, CA], EntityRef[B, CB]]
type Refs3[A: Entity, CA, B: Entity, CB, C: Entity, CC] = tuple[EntityRef[A, CA], EntityRef[B, CB], EntityRef[C, CC]]
type Refs4[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD] = tuple[
    EntityRef[A, CA], EntityRef[B, CB], EntityRef[C, CC], EntityRef[D, CD]
]
type Refs5[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, E: Entity, CE] = tuple[
    EntityRef[A, CA], EntityRef[B, CB], EntityRef[C, CC], EntityRef[D, CD], EntityRef[E, CE]
]
type Refs6[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, E: Entity, CE, F: Entity, CF] = tuple[
    EntityRef[A, CA], EntityRef[B, CB], EntityRef[C, CC], EntityRef[D, CD], EntityRef[E, CE], EntityRef[F, CF]
]
# A list of lists has one type for all of its items, so only a tuple of lists can be checked.
type Changes1[CA, T] = tuple[tuple[Sequence[CA]] | list[Any], T]
type Changes2[CA, CB, T] = tuple[tuple[Sequence[CA], Sequence[CB]] | list[Any], T]
type Changes3[CA, CB, CC, T] = tuple[tuple[Sequence[CA], Sequence[CB], Sequence[CC]] | list[Any], T]
type Changes4[CA, CB, CC, CD, T] = tuple[tuple[Sequence[CA], Sequence[CB], Sequence[CC], Sequence[CD]] | list[Any], T]
type Changes5[CA, CB, CC, CD, CE, T] = tuple[
    tuple[Sequence[CA], Sequence[CB], Sequence[CC], Sequence[CD], Sequence[CE]] | list[Any], T
]
type Changes6[CA, CB, CC, CD, CE, CF, T] = tuple[
    tuple[Sequence[CA], Sequence[CB], Sequence[CC], Sequence[CD], Sequence[CE], Sequence[CF]] | list[Any], T
]
type Changes[T] = tuple[Sequence[Sequence[Any]], T]


class Options(TypedDict, total=False):
    request: str | None
    fingerprint: Data | None
    store_answer: bool
    timeout: float | None


class EntityDecisions(Connection):
    """The part of `Client` that decides on entities."""

    @overload
    def decide[A: Entity, CA, T](
        self, entities: Refs1[A, CA], decide: Callable[[A], Changes1[CA, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    def decide[A: Entity, CA, B: Entity, CB, T](
        self, entities: Refs2[A, CA, B, CB], decide: Callable[[A, B], Changes2[CA, CB, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    def decide[A: Entity, CA, B: Entity, CB, C: Entity, CC, T](
        self,
        entities: Refs3[A, CA, B, CB, C, CC],
        decide: Callable[[A, B, C], Changes3[CA, CB, CC, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, T](
        self,
        entities: Refs4[A, CA, B, CB, C, CC, D, CD],
        decide: Callable[[A, B, C, D], Changes4[CA, CB, CC, CD, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, E: Entity, CE, T](
        self,
        entities: Refs5[A, CA, B, CB, C, CC, D, CD, E, CE],
        decide: Callable[[A, B, C, D, E], Changes5[CA, CB, CC, CD, CE, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, E: Entity, CE, F: Entity, CF, T](
        self,
        entities: Refs6[A, CA, B, CB, C, CC, D, CD, E, CE, F, CF],
        decide: Callable[[A, B, C, D, E, F], Changes6[CA, CB, CC, CD, CE, CF, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide[T](
        self, entities: list[EntityRef[Any]], decide: Callable[..., Changes[T]], **options: Unpack[Options]
    ) -> T: ...

    def decide[T](
        self,
        entities: Sequence[EntityRef[Any]],
        decide: Callable[..., Changes[T]],
        *,
        request: str | None = None,
        fingerprint: Data | None = None,
        store_answer: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Runs `decide` on the latest states of entities of any types, and appends its changes atomically.

            client.decide((listings["lamp"], wallets["ada"]), buy, request="purchase-17")

        The entities have to be of this client, and in one partition. `decide` gets a copy of each one's state, and
        returns a list with a list of changes for each, and a value for the caller. `Entities.decide` describes how it
        runs, and the other arguments. The decision is part of a job if any entity's handle is `within` that job.

        Given a tuple of up to six entities, a type checker checks the parameters of `decide`, and also its changes if
        it returns a tuple of lists. Pass more entities as a list.
        """
        call = Call(decide, False, False, store_answer)
        result: T = run(self, entities, call, request, fingerprint, timeout)
        return result

    @overload
    def decide_with[A: Entity, CA, T](
        self, entities: Refs1[A, CA], decide: Callable[[A, Attachments], Changes1[CA, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    def decide_with[A: Entity, CA, B: Entity, CB, T](
        self,
        entities: Refs2[A, CA, B, CB],
        decide: Callable[[A, B, Attachments], Changes2[CA, CB, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide_with[A: Entity, CA, B: Entity, CB, C: Entity, CC, T](
        self,
        entities: Refs3[A, CA, B, CB, C, CC],
        decide: Callable[[A, B, C, Attachments], Changes3[CA, CB, CC, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide_with[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, T](
        self,
        entities: Refs4[A, CA, B, CB, C, CC, D, CD],
        decide: Callable[[A, B, C, D, Attachments], Changes4[CA, CB, CC, CD, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide_with[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, E: Entity, CE, T](
        self,
        entities: Refs5[A, CA, B, CB, C, CC, D, CD, E, CE],
        decide: Callable[[A, B, C, D, E, Attachments], Changes5[CA, CB, CC, CD, CE, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide_with[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, E: Entity, CE, F: Entity, CF, T](
        self,
        entities: Refs6[A, CA, B, CB, C, CC, D, CD, E, CE, F, CF],
        decide: Callable[[A, B, C, D, E, F, Attachments], Changes6[CA, CB, CC, CD, CE, CF, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide_with[T](
        self, entities: list[EntityRef[Any]], decide: Callable[..., Changes[T]], **options: Unpack[Options]
    ) -> T: ...

    def decide_with[T](
        self,
        entities: Sequence[EntityRef[Any]],
        decide: Callable[..., Changes[T]],
        *,
        request: str | None = None,
        fingerprint: Data | None = None,
        store_answer: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Like `decide`. The function also gets `Attachments`, as in `Entities.decide_with`."""
        call = Call(decide, False, True, store_answer)
        result: T = run(self, entities, call, request, fingerprint, timeout)
        return result


class AsyncEntityDecisions(Connection):
    """The part of `AsyncClient` that decides on entities."""

    @overload
    async def decide[A: Entity, CA, T](
        self, entities: Refs1[A, CA], decide: Callable[[A], Changes1[CA, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    async def decide[A: Entity, CA, B: Entity, CB, T](
        self, entities: Refs2[A, CA, B, CB], decide: Callable[[A, B], Changes2[CA, CB, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    async def decide[A: Entity, CA, B: Entity, CB, C: Entity, CC, T](
        self,
        entities: Refs3[A, CA, B, CB, C, CC],
        decide: Callable[[A, B, C], Changes3[CA, CB, CC, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, T](
        self,
        entities: Refs4[A, CA, B, CB, C, CC, D, CD],
        decide: Callable[[A, B, C, D], Changes4[CA, CB, CC, CD, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, E: Entity, CE, T](
        self,
        entities: Refs5[A, CA, B, CB, C, CC, D, CD, E, CE],
        decide: Callable[[A, B, C, D, E], Changes5[CA, CB, CC, CD, CE, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, E: Entity, CE, F: Entity, CF, T](
        self,
        entities: Refs6[A, CA, B, CB, C, CC, D, CD, E, CE, F, CF],
        decide: Callable[[A, B, C, D, E, F], Changes6[CA, CB, CC, CD, CE, CF, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide[T](
        self, entities: list[EntityRef[Any]], decide: Callable[..., Changes[T]], **options: Unpack[Options]
    ) -> T: ...

    async def decide[T](
        self,
        entities: Sequence[EntityRef[Any]],
        decide: Callable[..., Changes[T]],
        *,
        request: str | None = None,
        fingerprint: Data | None = None,
        store_answer: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Decides on entities of any types, like `Client.decide`. `decide` is a plain function."""
        call = Call(decide, False, False, store_answer)
        result: T = await run_async(self, entities, call, request, fingerprint, timeout)
        return result

    @overload
    async def decide_with[A: Entity, CA, T](
        self, entities: Refs1[A, CA], decide: Callable[[A, Attachments], Changes1[CA, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    async def decide_with[A: Entity, CA, B: Entity, CB, T](
        self,
        entities: Refs2[A, CA, B, CB],
        decide: Callable[[A, B, Attachments], Changes2[CA, CB, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide_with[A: Entity, CA, B: Entity, CB, C: Entity, CC, T](
        self,
        entities: Refs3[A, CA, B, CB, C, CC],
        decide: Callable[[A, B, C, Attachments], Changes3[CA, CB, CC, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide_with[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, T](
        self,
        entities: Refs4[A, CA, B, CB, C, CC, D, CD],
        decide: Callable[[A, B, C, D, Attachments], Changes4[CA, CB, CC, CD, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide_with[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, E: Entity, CE, T](
        self,
        entities: Refs5[A, CA, B, CB, C, CC, D, CD, E, CE],
        decide: Callable[[A, B, C, D, E, Attachments], Changes5[CA, CB, CC, CD, CE, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide_with[A: Entity, CA, B: Entity, CB, C: Entity, CC, D: Entity, CD, E: Entity, CE, F: Entity, CF, T](
        self,
        entities: Refs6[A, CA, B, CB, C, CC, D, CD, E, CE, F, CF],
        decide: Callable[[A, B, C, D, E, F, Attachments], Changes6[CA, CB, CC, CD, CE, CF, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide_with[T](
        self, entities: list[EntityRef[Any]], decide: Callable[..., Changes[T]], **options: Unpack[Options]
    ) -> T: ...

    async def decide_with[T](
        self,
        entities: Sequence[EntityRef[Any]],
        decide: Callable[..., Changes[T]],
        *,
        request: str | None = None,
        fingerprint: Data | None = None,
        store_answer: bool = False,
        timeout: float | None = None,
    ) -> T:
        """Like `decide`. The function also gets `Attachments`, as in `Entities.decide_with`."""
        call = Call(decide, False, True, store_answer)
        result: T = await run_async(self, entities, call, request, fingerprint, timeout)
        return result
