"""The clients' methods that decide on entities of any types, with an overload for each number of entities."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, TypeAlias, TypedDict, TypeVar, overload

from .._execution.attachments import Attachments
from .._values import Data
from .connection import Connection
from .entities import EntityRef, run, run_async
from .entity import Entity
from .entity_call import Call

if TYPE_CHECKING:
    from typing_extensions import Unpack

A = TypeVar("A", bound=Entity)
B = TypeVar("B", bound=Entity)
C = TypeVar("C", bound=Entity)
D = TypeVar("D", bound=Entity)
E = TypeVar("E", bound=Entity)
F = TypeVar("F", bound=Entity)
T = TypeVar("T")
# The changes that each of those entity types declares.
CA = TypeVar("CA")
CB = TypeVar("CB")
CC = TypeVar("CC")
CD = TypeVar("CD")
CE = TypeVar("CE")
CF = TypeVar("CF")

Refs1: TypeAlias = tuple[EntityRef[A, CA]]
Refs2: TypeAlias = tuple[EntityRef[A, CA], EntityRef[B, CB]]
Refs3: TypeAlias = tuple[EntityRef[A, CA], EntityRef[B, CB], EntityRef[C, CC]]
Refs4: TypeAlias = tuple[EntityRef[A, CA], EntityRef[B, CB], EntityRef[C, CC], EntityRef[D, CD]]
Refs5: TypeAlias = tuple[EntityRef[A, CA], EntityRef[B, CB], EntityRef[C, CC], EntityRef[D, CD], EntityRef[E, CE]]
Refs6: TypeAlias = tuple[
    EntityRef[A, CA], EntityRef[B, CB], EntityRef[C, CC], EntityRef[D, CD], EntityRef[E, CE], EntityRef[F, CF]
]
# A list of lists has one type for all of its items, so only a tuple of lists can be checked.
Changes1: TypeAlias = tuple[tuple[Sequence[CA]] | list[Any], T]
Changes2: TypeAlias = tuple[tuple[Sequence[CA], Sequence[CB]] | list[Any], T]
Changes3: TypeAlias = tuple[tuple[Sequence[CA], Sequence[CB], Sequence[CC]] | list[Any], T]
Changes4: TypeAlias = tuple[tuple[Sequence[CA], Sequence[CB], Sequence[CC], Sequence[CD]] | list[Any], T]
Changes5: TypeAlias = tuple[tuple[Sequence[CA], Sequence[CB], Sequence[CC], Sequence[CD], Sequence[CE]] | list[Any], T]
Changes6: TypeAlias = tuple[
    tuple[Sequence[CA], Sequence[CB], Sequence[CC], Sequence[CD], Sequence[CE], Sequence[CF]] | list[Any], T
]
Changes: TypeAlias = tuple[Sequence[Sequence[Any]], T]


class Options(TypedDict, total=False):
    request: str | None
    fingerprint: Data | None
    store_answer: bool
    timeout: float | None


class EntityDecisions(Connection):
    """The part of `Client` that decides on entities."""

    @overload
    def decide(
        self, entities: Refs1[A, CA], decide: Callable[[A], Changes1[CA, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    def decide(
        self, entities: Refs2[A, CA, B, CB], decide: Callable[[A, B], Changes2[CA, CB, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    def decide(
        self,
        entities: Refs3[A, CA, B, CB, C, CC],
        decide: Callable[[A, B, C], Changes3[CA, CB, CC, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide(
        self,
        entities: Refs4[A, CA, B, CB, C, CC, D, CD],
        decide: Callable[[A, B, C, D], Changes4[CA, CB, CC, CD, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide(
        self,
        entities: Refs5[A, CA, B, CB, C, CC, D, CD, E, CE],
        decide: Callable[[A, B, C, D, E], Changes5[CA, CB, CC, CD, CE, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide(
        self,
        entities: Refs6[A, CA, B, CB, C, CC, D, CD, E, CE, F, CF],
        decide: Callable[[A, B, C, D, E, F], Changes6[CA, CB, CC, CD, CE, CF, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide(
        self, entities: list[EntityRef[Any]], decide: Callable[..., Changes[T]], **options: Unpack[Options]
    ) -> T: ...

    def decide(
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
    def decide_with(
        self, entities: Refs1[A, CA], decide: Callable[[A, Attachments], Changes1[CA, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    def decide_with(
        self,
        entities: Refs2[A, CA, B, CB],
        decide: Callable[[A, B, Attachments], Changes2[CA, CB, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide_with(
        self,
        entities: Refs3[A, CA, B, CB, C, CC],
        decide: Callable[[A, B, C, Attachments], Changes3[CA, CB, CC, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide_with(
        self,
        entities: Refs4[A, CA, B, CB, C, CC, D, CD],
        decide: Callable[[A, B, C, D, Attachments], Changes4[CA, CB, CC, CD, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide_with(
        self,
        entities: Refs5[A, CA, B, CB, C, CC, D, CD, E, CE],
        decide: Callable[[A, B, C, D, E, Attachments], Changes5[CA, CB, CC, CD, CE, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide_with(
        self,
        entities: Refs6[A, CA, B, CB, C, CC, D, CD, E, CE, F, CF],
        decide: Callable[[A, B, C, D, E, F, Attachments], Changes6[CA, CB, CC, CD, CE, CF, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    def decide_with(
        self, entities: list[EntityRef[Any]], decide: Callable[..., Changes[T]], **options: Unpack[Options]
    ) -> T: ...

    def decide_with(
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
    async def decide(
        self, entities: Refs1[A, CA], decide: Callable[[A], Changes1[CA, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    async def decide(
        self, entities: Refs2[A, CA, B, CB], decide: Callable[[A, B], Changes2[CA, CB, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    async def decide(
        self,
        entities: Refs3[A, CA, B, CB, C, CC],
        decide: Callable[[A, B, C], Changes3[CA, CB, CC, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide(
        self,
        entities: Refs4[A, CA, B, CB, C, CC, D, CD],
        decide: Callable[[A, B, C, D], Changes4[CA, CB, CC, CD, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide(
        self,
        entities: Refs5[A, CA, B, CB, C, CC, D, CD, E, CE],
        decide: Callable[[A, B, C, D, E], Changes5[CA, CB, CC, CD, CE, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide(
        self,
        entities: Refs6[A, CA, B, CB, C, CC, D, CD, E, CE, F, CF],
        decide: Callable[[A, B, C, D, E, F], Changes6[CA, CB, CC, CD, CE, CF, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide(
        self, entities: list[EntityRef[Any]], decide: Callable[..., Changes[T]], **options: Unpack[Options]
    ) -> T: ...

    async def decide(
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
    async def decide_with(
        self, entities: Refs1[A, CA], decide: Callable[[A, Attachments], Changes1[CA, T]], **options: Unpack[Options]
    ) -> T: ...

    @overload
    async def decide_with(
        self,
        entities: Refs2[A, CA, B, CB],
        decide: Callable[[A, B, Attachments], Changes2[CA, CB, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide_with(
        self,
        entities: Refs3[A, CA, B, CB, C, CC],
        decide: Callable[[A, B, C, Attachments], Changes3[CA, CB, CC, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide_with(
        self,
        entities: Refs4[A, CA, B, CB, C, CC, D, CD],
        decide: Callable[[A, B, C, D, Attachments], Changes4[CA, CB, CC, CD, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide_with(
        self,
        entities: Refs5[A, CA, B, CB, C, CC, D, CD, E, CE],
        decide: Callable[[A, B, C, D, E, Attachments], Changes5[CA, CB, CC, CD, CE, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide_with(
        self,
        entities: Refs6[A, CA, B, CB, C, CC, D, CD, E, CE, F, CF],
        decide: Callable[[A, B, C, D, E, F, Attachments], Changes6[CA, CB, CC, CD, CE, CF, T]],
        **options: Unpack[Options],
    ) -> T: ...

    @overload
    async def decide_with(
        self, entities: list[EntityRef[Any]], decide: Callable[..., Changes[T]], **options: Unpack[Options]
    ) -> T: ...

    async def decide_with(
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
