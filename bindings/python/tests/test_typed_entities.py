"""Entities with declared changes: decisions, snapshots without code, and waiting for a state."""

import asyncio
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from typing import TYPE_CHECKING, ClassVar

import pydantic
import pytest

import waltz
from waltz.testing import TestCluster

if TYPE_CHECKING:
    from fractions import Fraction

APPLIED: Counter[str] = Counter()
LONG = "x" * 300_000
"""A change with this text is followed by a snapshot."""


@dataclass(frozen=True)
class Placed:
    seats: dict[int, str]
    price: Decimal


@dataclass(frozen=True)
class Paid:
    at: datetime
    note: str | None = None


@dataclass
class Order(waltz.Entity[Placed | Paid]):
    kind = "order"
    seats: dict[int, str] = field(default_factory=dict)
    total: Decimal = Decimal(0)
    paid_at: datetime | None = None

    def apply(self, change: Placed | Paid) -> None:
        match change:
            case Placed(seats, price):
                self.seats |= seats
                self.total += price * len(seats)
            case Paid(at):
                self.paid_at = at


class CountedOrder(Order):
    def apply(self, change):
        APPLIED["dataclass"] += 1
        super().apply(change)


class ModelOrder(waltz.Entity[Placed | Paid], pydantic.BaseModel):
    kind: ClassVar[str] = "order"
    seats: dict[int, str] = {}
    total: Decimal = Decimal(0)
    paid_at: datetime | None = None

    def apply(self, change):
        APPLIED["model"] += 1
        Order.apply(self, change)


NOW = datetime(2027, 1, 5, 10, tzinfo=UTC)


def book(order: Order) -> tuple[list[Placed], bool]:
    if 12 in order.seats:
        return [], False
    return [Placed({12: "ada"}, Decimal("12.50"))], True


def changing(*changes):
    return lambda _: (list(changes), None)


def test_a_seat_is_sold_once_and_every_reader_gets_the_declared_types():
    with TestCluster(partitions=1) as cluster, waltz.connect(cluster) as client:
        orders = client.entities(Order, 1, snapshots=True)
        assert [orders.decide("17", book), orders.decide("17", book)] == [True, False]
        assert client.entities(Order, 1).read("17") == Order({12: "ada"}, Decimal("12.50"))
        changes = [one for transaction in client.feed(0, until_now=True) for one in orders.changes(transaction)]
        assert changes == [("17", Placed({12: "ada"}, Decimal("12.50")))]


def test_a_change_that_would_not_come_back_appends_nothing(client):
    class Hall(waltz.Entity):
        kind = "hall"

        def apply(self, change):
            pass

    orders, halls = client.entities(Order, 1), client.entities(Hall, 1)
    with pytest.raises(ValueError, match=r"`Placed\.price`"):
        orders.decide("17", changing(Paid(NOW), Placed({}, 12.5)))
    with pytest.raises(ValueError, match="`seats` has a key"):
        halls.decide("1", changing({"seats": {12: "ada"}}))
    with pytest.raises(ValueError, match="dict is not a change of Order"):
        client.decide((halls["1"], orders["17"]), lambda *_: (([1], [{}]), None))
    with pytest.raises(ValueError, match=r"`Paid\.at`"):
        orders.repair("17", 0, [Paid("today")], reason="a test")
    assert [it.event for it in client.feed(0, until_now=True) if it.event != "waltz-layout"] == []


def test_apply_shares_no_object_with_the_decision_or_with_another_change(client):
    @dataclass
    class Keeper(waltz.Entity[Placed]):
        kind = "keeper"
        kept: list[dict[int, str]] = field(default_factory=list)

        def apply(self, change):
            self.kept.append(change.seats)
            change.seats[len(self.kept)] = "apply"

    keepers, placed = client.entities(Keeper, 1), Placed({}, Decimal(1))
    keepers.decide("a", changing(placed, placed))
    assert (keepers.read("a").kept, placed.seats) == ([{1: "apply"}, {2: "apply"}], {})


@pytest.mark.parametrize("entity_type", [CountedOrder, ModelOrder])
def test_a_typed_state_has_snapshots_without_code(client, entity_type):
    client.entities(entity_type, 1, snapshots=True).decide("17", changing(*book(Order())[0], Paid(NOW, LONG)))
    client.flush()
    APPLIED.clear()
    order = client.entities(entity_type, 1, snapshots=True).read("17")
    assert (order.seats, str(order.total), order.paid_at, APPLIED) == ({12: "ada"}, "12.50", NOW, {})


@pytest.mark.parametrize(
    ("entity_type", "fields"),
    [(CountedOrder, "14e728c983d1ea39-6a079b5ae6396e1a"), (ModelOrder, "8621582a07bc3732-0fe8bec5d2c2a2ac")],
)
def test_a_typed_snapshot_keeps_its_format(client, entity_type, fields):
    """Never change these values: an entity with a trimmed history has only the snapshot that 0.2.0 has written."""
    data = b'{"seats":{"12":"ada"},"total":"12.50","paid_at":"2027-01-05T10:00:00Z"}'
    client.entities(entity_type, 1, snapshots=True).decide("17", changing(*book(Order())[0], Paid(NOW, LONG)))
    client.flush()
    (written,) = client.history(0, waltz.Match(["waltz-snapshot"])).transactions
    assert (written.data, written.labels["fields"], written.labels["of"]) == (data, fields, "order/code/17")

    labels = {"of": "order/1/18", "next": str(written.id + 1), "fields": fields}
    lock = waltz.Lock("waltz-snapshot", "order/1/18")
    client.append(0, data, event="waltz-snapshot", labels=labels, append_locks=[lock])
    order = client.entities(entity_type, 1, snapshots=1).read("18")
    assert (order.seats, str(order.total), order.paid_at) == ({12: "ada"}, "12.50", NOW)


def test_a_state_that_its_snapshot_would_change_gets_none_whatever_its_equality_says(client, caplog, until):
    @dataclass
    class Loose(waltz.Entity[Paid]):
        kind = "loose"
        seats: dict = field(default_factory=dict, compare=False)

        def apply(self, change):
            self.seats[12] = "ada"

        def __eq__(self, other):
            return True

    client.entities(Loose, 1, snapshots=True).decide("a", changing(Paid(NOW, LONG)))
    until(lambda: "`seats`" in caplog.text)
    client.flush()
    assert client.entities(Loose, 1, snapshots=True).read("a").seats == {12: "ada"}


def test_a_nested_class_with_a_shared_mutable_value_is_refused(client):
    @dataclass
    class Line:
        notes = []  # noqa: RUF012

    @dataclass
    class Cart(waltz.Entity[Paid]):
        kind = "cart"
        lines: list[Line] = field(default_factory=list)

        def apply(self, change):
            pass

    with pytest.raises(TypeError, match=r"would share `Line\.notes`"):
        client.entities(Cart, 1)


def test_a_shared_value_is_found_behind_an_alias_and_beside_an_annotation_that_is_only_for_type_checkers(client):
    @dataclass
    class Cart(waltz.Entity[Paid]):
        kind = "cart"
        share: Fraction | None = None
        lines: Lines = field(default_factory=dict)

        def apply(self, change):
            pass

    type Lines = dict[Fraction, Line | Lines]

    @dataclass
    class Line:
        notes = []  # noqa: RUF012

    with pytest.raises(TypeError, match=r"would share `Line\.notes`"):
        client.entities(Cart, 1)


def test_untyped_entities_need_no_pydantic_and_typed_ones_ask_for_it(run_program):
    output, _ = run_program("""
        import dataclasses, sys
        sys.modules["pydantic"] = None
        import waltz

        @dataclasses.dataclass
        class Untyped(waltz.Entity):
            kind = "total"
            total: int = 0

            def apply(self, change):
                self.total += change["add"]

        @dataclasses.dataclass
        class Added:
            add: int

        class Typed(waltz.Entity[Added]):
            kind = "total"

            def apply(self, change):
                pass

        with waltz.testing.TestCluster() as cluster, waltz.connect(cluster) as client:
            totals = client.entities(Untyped, 1)
            totals.decide("a", lambda _: ([{"add": 2}], None))
            print(totals.read("a").total)
            try:
                client.entities(Typed, 1)
            except ImportError as error:
                print(error)
    """)
    assert output.splitlines() == ["2", "Waltz needs pydantic 2 to store the type Added: install `pydantic`"]


def test_a_caller_waits_until_another_instance_has_met_its_condition(cluster, client):
    orders, seen, has_looked = client.entities(Order, 1), [], threading.Event()

    def is_paid(order):
        seen.append(order.paid_at)
        has_looked.set()
        return order.paid_at is not None

    with ThreadPoolExecutor(1) as threads, waltz.connect(cluster) as other:
        waiting = threads.submit(orders.wait_until, "17", is_paid, timeout=60)
        assert has_looked.wait(60)
        other.entities(Order, 1).decide("17", changing(Paid(NOW)))
        assert waiting.result() == Order(paid_at=NOW)
    assert len(seen) <= 3
    assert orders.wait_until("17", is_paid, timeout=60).paid_at == NOW
    with pytest.raises(waltz.TimedOut):
        orders.wait_until("18", is_paid, timeout=0.05)
    with pytest.raises(KeyError):
        orders.wait_until("18", lambda order: order.seats[12], timeout=60)


def test_a_task_waits_for_a_state_without_blocking_its_loop(cluster):
    async def declared_async(order):
        return False

    async def main():
        async with await waltz.connect_async(cluster) as client:
            orders = client.entities(Order, 1)
            booked = asyncio.create_task(orders.wait_until("17", lambda order: order.seats, timeout=60))
            cancelled = asyncio.create_task(orders.wait_until("17", lambda order: False, timeout=60))
            with pytest.raises(waltz.TimedOut):
                await orders.wait_until("17", lambda order: order.seats, timeout=0.05)
            cancelled.cancel()
            await orders.decide("17", book)
            assert (await booked).seats == {12: "ada"}
            with pytest.raises(TypeError, match="condition"):
                await orders.wait_until("17", declared_async, timeout=60)

    asyncio.run(main())
