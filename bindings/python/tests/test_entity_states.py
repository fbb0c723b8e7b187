"""The state of an entity is what its history says, whatever its snapshots and its class do."""

import asyncio
import copy
import functools
import itertools
import threading
import uuid
from collections import UserDict, defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import IntEnum
from typing import Any, ClassVar
from zoneinfo import ZoneInfo

import attrs
import pydantic
import pytest

import waltz
from waltz.testing import Checks

# A change of this length is followed by a snapshot.
PADDING = "x" * 300_000


class WithVars(waltz.Entity):
    kind = "thing"

    def snapshot(self) -> Any:
        return vars(self)

    def restore(self, snapshot: Any) -> None:
        vars(self).update(snapshot)


def change(entities: waltz.Entities[Any], key: str = "a", **fields: object) -> None:
    entities.decide(key, lambda _: ([fields], None))


def snapshots(client: waltz.Client) -> list[waltz.Transaction]:
    client.flush()
    return client.history(0, waltz.Match(["waltz-snapshot"])).transactions


def refusals(client: waltz.Client) -> int:
    [(_, _, _, [(_, count)])] = [it for it in client._native.ask("metrics") if "refused_snapshots" in it[0]]
    return int(count)


class Show(WithVars):
    def __init__(self) -> None:
        self.seats: dict[int, str] = {}

    def apply(self, change: Any) -> None:
        self.seats[change["seat"]] = "sold"


def test_a_seat_is_not_sold_twice_after_a_restart(client, caplog, until) -> None:
    shows = client.entities(Show, 1, snapshots=1)
    for key in "ab":
        change(shows, key, seat=12, padding=PADDING)
    client.flush()
    assert 12 in client.entities(Show, 1, snapshots=1).read("a").seats
    assert (snapshots(client), refusals(client)) == ([], 2)
    until(lambda: caplog.messages)
    [warning] = caplog.messages
    assert "the field `seats` lacks a key of type int, which has become a string" in warning


def test_writing_a_snapshot_does_not_modify_the_entity(client) -> None:
    class ConvertsInPlace(Show):
        def snapshot(self) -> Any:
            fields = vars(self)
            fields["seats"] = list(fields["seats"].items())
            return fields

        def restore(self, snapshot: Any) -> None:
            self.seats = dict(snapshot["seats"])

    shows = client.entities(ConvertsInPlace, 1, snapshots=1)
    change(shows, seat=12, padding=PADDING)
    assert shows.read("a").seats == {12: "sold"}
    assert len(snapshots(client)) == 1


@pytest.mark.parametrize(
    "fields",
    ["ae3dafd621ebac25-1a63bea6857a6340", "c85f9f2c7552177d-b53647710ad5841d"],
    ids=["written on Python 3.11", "written on Python 3.15"],
)
def test_a_snapshot_of_0_1_5_with_a_default_of_none_is_used(client, fields) -> None:
    class Seat(WithVars):
        holder: str | None = None

        def apply(self, change: Any) -> None:
            self.holder = change["holder"]

    seats = client.entities(Seat, 1, snapshots=1)
    change(seats, holder="from the history")
    labels = {"of": "thing/1/a", "next": str(client.history(0, waltz.Match(["thing"])).mark + 1), "fields": fields}
    lock = waltz.Lock("waltz-snapshot", "thing/1/a")
    client.append(0, b'{"holder":"ada"}', event="waltz-snapshot", labels=labels, append_locks=[lock])
    assert client.entities(Seat, 1, snapshots=1).read("a").holder == "ada"


class Account(WithVars):
    def __init__(self) -> None:
        self.balance = 0

    def apply(self, change: Any) -> None:
        self.balance += change["amount"]


class SpentInInit(Account):
    def __init__(self) -> None:
        super().__init__()
        self.spent = 0

    def apply(self, change: Any) -> None:
        super().apply(change)
        self.spent -= change["amount"]


class SpentInClass(Account):
    spent = 0
    apply = lambda self, change: vars(self).update(spent=self.spent - change["amount"])  # noqa: E731


class SpentInApply(Account):
    def apply(self, change: Any) -> None:
        self.spent = getattr(self, "spent", 0) - change["amount"]


@pytest.mark.parametrize("release", [SpentInInit, SpentInClass, SpentInApply])
def test_a_release_that_adds_a_field_ignores_earlier_snapshots(client, release) -> None:
    change(client.entities(Account, 1, snapshots=1), amount=-70, padding=PADDING)
    assert len(snapshots(client)) == 1
    assert client.entities(release, 1, snapshots=1).read("a").spent == 70


def test_a_release_that_changes_a_value_in_the_class_ignores_earlier_snapshots(client) -> None:
    class Before(WithVars):
        balance = 0
        apply = Account.apply

    class After(Before):
        balance = 100

    change(client.entities(Before, 1, snapshots=1), amount=-70, padding=PADDING)
    assert len(snapshots(client)) == 1
    assert client.entities(After, 1, snapshots=1).read("a").balance == 30


def test_a_new_field_of_a_nested_class_also_outdates_a_snapshot(client) -> None:
    def release(entry: type) -> type[waltz.Entity]:
        class Ledger(WithVars):
            def __init__(self) -> None:
                self.entries: list[Any] = []

            def apply(self, change: Any) -> None:
                self.entries.append(entry(*[change["amount"]] * len(entry.__annotations__)))

            def snapshot(self) -> Any:
                return [vars(it) for it in self.entries]

            def restore(self, snapshot: Any) -> None:
                self.entries = [entry(**it) for it in snapshot]

        return Ledger

    @dataclass
    class Before:
        amount: int

    @dataclass
    class After:
        amount: int
        fee: int = 0

    change(client.entities(release(Before), 1, snapshots=1), amount=7, padding=PADDING)
    assert len(snapshots(client)) == 1
    assert client.entities(release(After), 1, snapshots=1).read("a").entries == [After(7, 7)]


def test_a_snapshot_of_an_earlier_release_is_replaced(client) -> None:
    change(client.entities(Account, 1), amount=7, padding=PADDING)
    labels = {"of": "thing/1/a", "next": str(client.end_of(0) + 1)}
    lock = waltz.Lock("waltz-snapshot", "thing/1/a")
    client.append(0, '{"balance":1}', event="waltz-snapshot", labels=labels, append_locks=[lock])
    assert client.entities(Account, 1, snapshots=1).read("a").balance == 7
    assert [it.data for it in snapshots(client)] == [b'{"balance":1}', b'{"balance":7}']


class Stage(IntEnum):
    SOLD = 1


class Plain:
    def __init__(self, value: object) -> None:
        self.value = value


@dataclass
class Cached:
    value: int
    cache: int = field(default=0, compare=False)


class Caseless(Plain):
    def __eq__(self, other: Any) -> bool:
        return bool(self.value.lower() == other.value.lower())


class Stock(UserDict[str, int]):
    def __init__(self, reserved: int) -> None:
        super().__init__(tea=5)
        self.reserved = reserved


LAMBDA_ELSEWHERE: dict[str, int] = defaultdict(lambda: 0)
IN_BERLIN = datetime(2027, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))
IN_UTC = datetime(2027, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("live", "restored", "is_written"),
    [
        ((1, 2), [1, 2], False),
        (Stage.SOLD, 1, False),
        (Decimal(1), 1, False),
        (defaultdict(int, a=1), {"a": 1}, False),
        (deque([1], maxlen=2), deque([1]), False),
        ([Plain(1)], [Plain(2)], False),
        ([Plain(1)] * 2, [Plain(1), Plain(1)], False),
        (Cached(1), Cached(2), False),
        (Caseless("a"), Caseless("b"), False),
        ({"b": 1, "a": 2}, {"a": 2, "b": 1}, False),
        (Decimal("1.10"), Decimal("1.1"), False),
        (IN_BERLIN, datetime.fromisoformat(IN_BERLIN.isoformat()), False),
        (Stock(1), Stock(0), False),
        (pydantic.AnyUrl("http://a.example"), pydantic.AnyUrl("http://b.example"), False),
        (defaultdict(lambda: 0), defaultdict(lambda: 1), False),
        (LAMBDA_ELSEWHERE, defaultdict(lambda: 0), True),
        (IN_UTC, pydantic.TypeAdapter(datetime).validate_python("2027-01-01T00:00:00Z"), True),
        (Stock(1), Stock(1), True),
        ({"a": 1, "b": {0, 8}}, {"a": 1, "b": {8, 0}}, True),
        ([float("nan"), timedelta(1)], [float("nan"), timedelta(1)], True),
        ({Plain(1), Plain(2)}, {Plain(2), Plain(1)}, True),
        ([(1, 2)] * 2, [(1, 2), tuple(range(1, 3))], True),
        (Cached(1, cache=1), Cached(1), True),
        (Caseless("a"), Caseless("A"), True),
    ],
)
def test_a_snapshot_is_written_only_if_it_restores_the_same_value(client, live, restored, is_written) -> None:
    class Holder(WithVars):
        def apply(self, change: Any) -> None:
            self.value = copy.deepcopy(live)

        def snapshot(self) -> Any:
            return None

        def restore(self, snapshot: Any) -> None:
            self.value = copy.deepcopy(restored)

    change(client.entities(Holder, 1, snapshots=1), padding=PADDING)
    assert bool(snapshots(client)) == is_written


class Adding(waltz.Entity):
    def apply(self, change: Any) -> None:
        self.items.append(change["item"])


class Annotated(Adding):
    kind = "cart"
    items: list[str] = []  # noqa: RUF012


class Unannotated(Adding):
    kind = "cart"
    items = []  # noqa: RUF012


class Inheriting(Annotated):
    pass


class WithDefaultArgument(Adding):
    kind = "cart"

    def __init__(self, items: list[str] = []) -> None:  # noqa: B006
        self.items = items


@dataclass
class AsDataclass(Adding):
    kind = "cart"
    items: list[str] = field(default_factory=list)


@dataclass(slots=True)
class WithSlots(Adding):
    kind: str = "cart"
    items: list[str] = field(default_factory=list)


@attrs.define
class AsAttrs(Adding):
    kind = "cart"
    items: list[str] = []  # noqa: RUF008


class AsPydantic(Adding, pydantic.BaseModel):
    kind: ClassVar[str] = "cart"
    items: list[str] = []

    def snapshot(self) -> Any:
        return self.model_dump(mode="json")

    def restore(self, snapshot: Any) -> None:
        vars(self).update(self.model_validate(snapshot))


CARTS = [Annotated, Unannotated, Inheriting, WithDefaultArgument, AsDataclass, WithSlots, AsAttrs, AsPydantic]


@pytest.mark.parametrize("cart", CARTS)
def test_an_untouched_cart_stays_empty(cluster, cart) -> None:
    with waltz.connect(cluster, checks=True) as client:
        carts = client.entities(cart, 1)
        change(carts, "a", item="tea")
        carts.read("b").items.append("milk")
        for handle in carts, client.entities(cart, 1):
            assert [handle.read(key).items for key in "abc"] == [["tea"], [], []]


def test_a_pydantic_model_gets_snapshots(cluster) -> None:
    with waltz.connect(cluster, checks=True) as client:
        change(client.entities(AsPydantic, 1, snapshots=1), item="tea", padding=PADDING)
        assert [it.data for it in snapshots(client)] == [b'{"items":["tea"]}']
        assert client.entities(AsPydantic, 1, snapshots=1).read("a") == AsPydantic(items=["tea"])


def test_the_constants_of_a_class_keep_working(cluster) -> None:
    class Order(WithVars):
        PRICES = {1: 30}  # noqa: RUF012
        registry: ClassVar[dict[int, str]] = {1: "tea"}
        successors = {"new": {"paid"}}  # noqa: RUF012
        sizes: set[int] = {1, 2}  # noqa: RUF012
        grace = timedelta(days=1)
        lock = threading.Lock()
        total = 0

        def apply(self, change: Any) -> None:
            assert "paid" in self.successors["new"]
            self.total += self.PRICES[change["item"]]

    with waltz.connect(cluster, checks=True) as client:
        change(client.entities(Order, 1, snapshots=1), item=1, padding=PADDING)
        assert [it.data for it in snapshots(client)] == [b'{"total":30}']
        order = client.entities(Order, 1, snapshots=1).read("a")
        assert order.PRICES is Order.PRICES and order.registry is Order.registry and order.lock is Order.lock
        assert (order.total, order.successors, order.grace) == (30, Order.successors, Order.grace)


def test_a_default_that_the_constructor_sets_is_in_each_snapshot(client) -> None:
    class Cart(Account):
        items = []  # noqa: RUF012

        def __init__(self) -> None:
            super().__init__()
            self.items = []

    change(client.entities(Cart, 1, snapshots=1), amount=1, padding=PADDING)
    assert [it.data for it in snapshots(client)] == [b'{"balance":1,"items":[]}']


class DrawsIds(Account):
    def apply(self, change: Any) -> None:
        self.receipt = uuid.uuid4()


class CopiesShallowly(Show):
    def __deepcopy__(self, memo: object) -> CopiesShallowly:
        return copy.copy(self)

    def apply(self, change: Any) -> None:
        self.seats[len(self.seats)] = "sold"


class LosesAField(Account):
    def __deepcopy__(self, memo: object) -> LosesAField:
        return LosesAField()


NO_ITEMS: list[int] = []


class TakesAGlobal(Account):
    def apply(self, change: Any) -> None:
        if hasattr(self, "items"):
            self.items.append(1)
        else:
            self.items = NO_ITEMS


class Basket:
    items: list[int] = []  # noqa: RUF012


class HoldsABasket(Account):
    def __init__(self) -> None:
        self.basket = Basket()

    def apply(self, change: Any) -> None:
        self.basket.items.append(change["amount"])


class IndexesTwice(WithVars):
    """A snapshot turns its one ticket into two."""

    def apply(self, change: Any) -> None:
        if not hasattr(self, "by_seat"):
            self.by_seat = self.by_order = {"amount": 0}
        self.by_seat["amount"] += change["amount"]


@pytest.mark.parametrize(
    ("entity", "version", "finding"),
    [
        (DrawsIds, None, "different states: the field `receipt`.*Draw ids"),
        (CopiesShallowly, None, "changed its original: they share the field `seats`"),
        (LosesAField, None, "a copy differs from its original: the field `balance`"),
        (TakesAGlobal, None, "changed another: they share the field `items`"),
        (HoldsABasket, None, "they share the field `basket`"),
        (Show, 1, "a snapshot restores another state: the field `seats`"),
        (IndexesTwice, 1, "another effect after a snapshot: the field `by_order`"),
    ],
)
def test_the_checks_find_a_mistake_without_a_database(cluster, entity, version, finding) -> None:
    client = waltz.connect(cluster, checks=True)
    for _ in range(2):
        change(client.entities(entity, 1, snapshots=version), seat=12, amount=1)
    with pytest.raises(AssertionError, match=f'the thing entity "a" has failed: at the change in.*{finding}'):
        client.close()


def test_the_checks_compare_the_cached_state_with_a_later_replay(cluster) -> None:
    today = itertools.repeat("Monday")

    class ReadsTheDate(Account):
        def apply(self, change: Any) -> None:
            self.day = next(today)

    async def main() -> None:
        nonlocal today
        async with await waltz.connect_async(cluster, checks=True) as client:
            await client.entities(ReadsTheDate, 1).decide("a", lambda _: ([{}], None))
            today = itertools.repeat("Tuesday")

    with pytest.raises(AssertionError, match=r"the cached state differs .* the field `day`"):
        asyncio.run(main())


def test_the_checks_pass_sharing_that_no_change_notices(cluster) -> None:
    class Log(WithVars):
        def __init__(self) -> None:
            self.changes: list[Any] = []

        def __deepcopy__(self, memo: object) -> Log:
            return copy.copy(self)

        def apply(self, change: Any) -> None:
            self.changes = [*self.changes, change]
            self.last = change

    with waltz.connect(cluster, checks=True) as client:
        logs = client.entities(Log, 1, snapshots=1)
        for amount in range(3):
            change(logs, amount=amount)
        id = client.append(0, "?", event="thing", append_locks=[waltz.Lock("thing", "a")], labels={"key.0": "a"})
        logs.repair("a", id, [{"amount": 3}], reason="not JSON")
        client.append(0, "?", event="thing", append_locks=[waltz.Lock("thing", "a")], labels={"key.0": "a"})


class ComputesItsFee(Account):
    @functools.cached_property
    def fee(self) -> int:
        return 3

    def apply(self, change: Any) -> None:
        self.balance -= self.fee

    def snapshot(self) -> Any:
        return {"balance": self.balance}


class RestoresAFloat(Account):
    def restore(self, snapshot: Any) -> None:
        self.balance = float(snapshot["balance"])


@pytest.mark.parametrize("entity", [ComputesItsFee, RestoresAFloat])
def test_a_snapshot_that_may_be_harmless_is_refused_but_passes_the_checks(cluster, entity) -> None:
    with waltz.connect(cluster, checks=True) as client:
        change(client.entities(entity, 1, snapshots=1), amount=1, padding=PADDING)
        assert (snapshots(client), refusals(client)) == ([], 1)


def test_the_checks_take_longer_steps_through_a_long_history(cluster) -> None:
    copies = itertools.count()

    class DrawsAnIdAtTheEnd(Account):
        def __deepcopy__(self, memo: object) -> DrawsAnIdAtTheEnd:
            next(copies)
            return copy.copy(self)

        def apply(self, change: Any) -> None:
            self.receipt = uuid.uuid4() if change == 2999 else None

    client = waltz.connect(cluster, checks=True)
    client.entities(DrawsAnIdAtTheEnd, 1).decide("a", lambda _: (list(range(3000)), None))
    with pytest.raises(AssertionError, match=r"at the changes in transactions .* the field `receipt`"):
        client.close()
    assert next(copies) < 300


def test_the_entity_check_can_be_turned_off_but_some_check_has_to_run(cluster) -> None:
    client = waltz.connect(cluster, checks=Checks(entities=False))
    change(client.entities(DrawsIds, 1))
    with pytest.raises(AssertionError, match="no `Database`, and no entities to check"):
        client.close()


def test_a_state_of_immutable_values_is_copied_with_its_slots_and_hooks(client) -> None:
    class Plain(waltz.Entity):
        kind = "thing"

        def apply(self, change: Any) -> None:
            self.total = change["total"]

    class WithSlots(Plain):
        __slots__ = ("total",)

    class WithHook(Plain):
        def __setstate__(self, state: dict[str, int]) -> None:
            vars(self).update(state, is_copy=True)

    plain = client.entities(Plain, 1)
    change(plain, total=3)
    plain.read("a").total = 4
    assert vars(plain.read("a")) == {"total": 3}
    assert client.entities(WithSlots, 1).read("a").total == 3
    assert vars(client.entities(WithHook, 1).read("a")) == {"total": 3, "is_copy": True}
