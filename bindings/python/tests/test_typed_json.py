"""The JSON of typed and untyped changes: the cases that all languages share, and what Python has to refuse."""

import enum
import re
import uuid
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, Generic, Literal, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest

import waltz
from waltz._support import reflection
from waltz._support.changes import UNTYPED, NotUnderstood, codec_of

SHARED = Path(__file__).resolve().parents[2] / "changes.tsv"
CASES = [line.split("\t") for line in SHARED.read_text("utf-8").splitlines() if not line.startswith("#")]


class Speed(enum.Enum):
    STANDARD = "Standard"
    EXPRESS = "Express"


@dataclass(frozen=True)
class Cancelled:
    pass


@waltz.stored(retired=["terminal"])
@dataclass(frozen=True)
class Paid:
    amount: Decimal
    note: str | None = None


class Shipped(pydantic.BaseModel):
    at: datetime
    due: date


@dataclass(frozen=True, slots=True)
class Counted:
    small: int
    large: int
    ratio: float
    done: bool


class Item(pydantic.BaseModel):
    sku: str
    unit_price: Decimal


@waltz.stored(version=2)
@dataclass(frozen=True)
class Placed:
    order_id: UUID
    items: list[Item]
    seats: dict[int, str]
    speed: Speed


@waltz.stored(name="Placed")
@dataclass(frozen=True)
class PlacedV1:
    id: UUID


@dataclass(frozen=True)
class Legacy:
    type: Literal["paid"]
    cents: int


class Order(waltz.Entity[Cancelled | Paid | Shipped | Counted | Placed]):
    @staticmethod
    def upcasts():
        return [
            waltz.upcast(PlacedV1, lambda old: Placed(old.id, [], {}, Speed.STANDARD)),
            waltz.upcast_untyped(Legacy, lambda old: Paid(Decimal(old.cents).scaleb(-2))),
        ]


def codec_for(changes, *upcasts):
    class Holder(waltz.Entity[changes]):
        @staticmethod
        def upcasts():
            return upcasts

    return codec_of(Holder)


@pytest.mark.parametrize(("kind", "name", "text", "expected"), CASES, ids=[case[1] for case in CASES])
def test_the_cases_of_all_languages(kind, name, text, expected):
    codec, data = codec_of(Order), text.encode()
    if kind in ("write", "read"):
        assert codec.encode(codec.decode(data, True))[0].decode() == expected
        return
    if kind == "partial":
        codec.decode(data, False)
    with pytest.raises(NotUnderstood, match=re.escape(f"`{expected}`") if kind == "partial" else None):
        codec.decode(data, True)


@pytest.mark.parametrize("is_strict", [True, False])
def test_a_json_number_becomes_a_decimal_without_passing_through_a_float(is_strict):
    paid = codec_of(Order).decode(b'{"Paid":{"note":"1.5 \\" 2.5","amount":1234567890123456.780}}', is_strict)
    assert (str(paid.amount), paid.note) == ("1234567890123456.780", '1.5 " 2.5')


def test_nanoseconds_are_not_rounded_silently():
    with pytest.raises(NotUnderstood, match=r"`Shipped\.at`"):
        codec_of(Order).decode(b'{"Shipped":{"at":"2027-01-05T10:00:00.000000001Z","due":"2027-01-09"}}', True)


@dataclass
class Noted:
    extra: Any = None
    hidden: int = field(default=0, init=False, compare=False)
    either: str | Decimal = ""


@dataclass(frozen=True)
class Tip(Paid):
    pass


def hidden():
    (noted := Noted()).hidden = 1
    return noted


DAY = date(2027, 1, 9)
ID = UUID(int=1)


@pytest.mark.parametrize(
    ("change", "named"),
    [
        (Paid(5), "`Paid.amount`"),
        (Paid(0.1), "`Paid.amount`"),
        (Paid(Decimal("NaN")), "`Paid.amount`"),
        (Paid(Decimal("1E+999999999")), "`Paid.amount`"),
        (Paid(Decimal(1), "\ud800"), "`Paid.note`"),
        (Paid(Decimal(1), 5), "`Paid.note`"),
        (Counted(True, 1, 1.0, True), "`Counted.small`"),
        (Counted(1, "1", 1.0, True), "`Counted.large`"),
        (Counted(1, 1, float("inf"), True), "`Counted.ratio`"),
        (Shipped(at=datetime(2027, 1, 5, tzinfo=ZoneInfo("Europe/Berlin")), due=DAY), "`Shipped.at`"),
        (Placed(ID, [], {"12": "ada"}, Speed.EXPRESS), "`Placed.v2.seats`"),
        (Placed(ID, [{"sku": "a", "unit_price": "1"}], {}, Speed.EXPRESS), "`Placed.v2.items.0`"),
        (Placed(ID, [], {}, "Express"), "`Placed.v2.speed`"),
        (Noted(extra={"seats": {12: "ada"}}), "`Noted.extra.seats`"),
        (Noted(extra=[object()]), "`Noted.extra.0`"),
        (Noted(either=Decimal(1)), "`Noted.either`"),
        (hidden(), "`Noted.hidden`"),
        (Tip(Decimal(1)), "Tip is not a change"),
        ({"Paid": {"amount": "1"}}, "dict is not a change"),
    ],
)
def test_a_typed_change_that_would_not_come_back_is_refused_with_its_field(change, named):
    with pytest.raises(ValueError, match=re.escape(named)):
        codec_for(Paid | Counted | Shipped | Placed | Noted).encode(change)


@pytest.mark.parametrize(
    ("change", "error", "named"),
    [
        ({12: "ada"}, ValueError, "the change has a key"),
        ({"sold": [{"seats": {12: "ada"}}]}, ValueError, "`sold.0.seats`"),
        ({"paid": {"amount": Decimal(1)}}, TypeError, "`paid.amount`"),
        ({"ratio": float("nan")}, ValueError, "`ratio`"),
    ],
)
def test_an_untyped_change_that_would_not_come_back_is_refused_with_its_field(change, error, named):
    with pytest.raises(error, match=re.escape(named)):
        UNTYPED.encode(change)


def test_a_tuple_may_become_a_list():
    assert UNTYPED.encode({"at": (1, 2)}) == (b'{"at":[1,2]}', {"at": [1, 2]})
    assert codec_for(Noted).encode(Noted(extra=(1, 2)))[1].extra == [1, 2]


def test_an_untyped_number_arrives_exactly_or_not_at_all():
    assert UNTYPED.decode(b'{"a":1.50,"b":1e2}', True) == {"a": 1.5, "b": 100}
    for data in b'{"a":1234567890123456.78}', b'{"a":1,"a":2}':
        UNTYPED.decode(data, False)
        with pytest.raises(NotUnderstood, match="`a`"):
            UNTYPED.decode(data, True)


def test_types_that_only_pydantic_can_spell_keep_the_shared_spelling_of_the_others():
    @dataclass
    class Rare:
        by_id: dict[UUID, Decimal]
        wait: timedelta
        at: datetime

    rare = Rare({ID: Decimal("1E-8")}, timedelta(seconds=1), datetime(2027, 1, 5, 0, 0, 0, 120_000, UTC))
    text = f'{{"Rare":{{"by_id":{{"{ID}":"0.00000001"}},"wait":"PT1S","at":"2027-01-05T00:00:00.120Z"}}}}'
    assert codec_for(Rare).encode(rare) == (text.encode(), rare)


def test_a_field_that_is_read_under_an_alias_is_not_lost():
    class Named(pydantic.BaseModel):
        name: str = pydantic.Field(validation_alias=pydantic.AliasChoices("name", "title"))

    assert codec_for(Named).decode(b'{"Named":{"title":"ada"}}', True) == Named(name="ada")


def test_a_default_that_varies_is_not_used_for_an_absent_field():
    @dataclass
    class Opened:
        id: UUID = field(default_factory=uuid.uuid4)

    codec = codec_for(Opened)
    data, back = codec.encode(Opened())
    assert codec.decode(data, True) == back
    with pytest.raises(NotUnderstood, match=r"`Opened\.id`.*constant default"):
        codec.decode(b'"Opened"', True)


def test_upcasts_are_chained_and_have_to_end_in_a_change():
    codec = codec_for(
        Placed,
        waltz.upcast(int, lambda number: PlacedV1(UUID(int=number)), name="Booked"),
        waltz.upcast(PlacedV1, lambda old: Placed(old.id, [], {}, Speed.STANDARD)),
        waltz.upcast(list[int], lambda numbers: PlacedV1(UUID(int=sum(numbers))), name="Summed"),
        waltz.upcast(Cancelled, lambda old: old),
        waltz.upcast_untyped(Any, lambda old: None),
    )
    assert codec.decode(b'{"Booked":1}', True).order_id == ID
    assert codec.decode(b'{"Summed":[0,1]}', True).order_id == ID
    for data, reason in (b'{"Booked":-1}', "has raised"), (b'"Cancelled"', "not a change"), (b"5", "does not know"):
        with pytest.raises(NotUnderstood, match=reason):
            codec.decode(data, True)


def test_mistakes_in_the_declaration_are_found_at_once():
    @dataclass
    class Locked:
        lock: re.Scanner

    with pytest.raises(TypeError, match="two changes or upcasts named `Placed`"):
        codec_for(PlacedV1, waltz.upcast(int, PlacedV1, name="Placed"))
    with pytest.raises(TypeError, match="dataclass or a pydantic model"):
        codec_for(Paid | int)
    with pytest.raises(TypeError, match="Locked can't be stored"):
        codec_for(Locked)


def test_the_changes_may_be_declared_through_a_generic_base():
    Meta, Change = TypeVar("Meta"), TypeVar("Change")

    class Base(waltz.Entity[Change | Cancelled], Generic[Meta, Change]):
        pass

    class Payment(Base[str, Paid]):
        pass

    class Refund(Payment):
        pass

    assert codec_of(Refund).decode(b'"Cancelled"', True) == Cancelled()
    assert codec_of(Refund).decode(b'{"Paid":{"amount":"5","note":null}}', True) == Paid(Decimal(5))


def test_the_changes_may_be_declared_with_type_parameters_their_defaults_and_aliases():
    type Change = Paid | Cancelled

    class Base[Meta, C = Shipped](waltz.Entity[C]):
        pass

    class Payment(Base[str, Change]):
        pass

    class Shipment(Base[str]):
        pass

    assert (codec_of(Payment).classes, codec_of(Shipment).classes) == ((Paid, Cancelled), (Shipped,))


def test_a_frozendict_gets_the_checks_of_a_dict():
    @dataclass
    class Priced:
        prices: frozendict[str, Decimal]

    codec = codec_for(Priced)
    priced = codec.decode(b'{"Priced":{"prices":{"a":1234567890123456.780}}}', True)
    assert codec.encode(priced)[0] == b'{"Priced":{"prices":{"a":"1234567890123456.780"}}}'
    with pytest.raises(ValueError, match="`seats` has a key"):
        UNTYPED.encode(frozendict(seats=frozendict({12: "ada"})))
    assert reflection.difference(frozendict(a=1, b=2), frozendict(b=2, a=1)).detail == "has its keys in another order"


def test_the_comparison_by_fields_sees_what_a_class_hides():
    class Money:
        def __eq__(self, other):
            return True

    @dataclass
    class Recent(Sequence):
        items: list[int] = field(default_factory=list)

        def __len__(self):
            return len(self.items)

        def __getitem__(self, index):
            return self.items[index]

    for cls in Money, Recent:
        value, restored = cls(), cls()
        value._hidden = 1
        assert reflection.difference(Noted(value), Noted(restored), by_fields=True).path == "extra._hidden"
        assert reflection.difference(Noted(cls()), Noted(restored), by_fields=True) is None
