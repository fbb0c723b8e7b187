"""Draws types and values from a seed. Each change comes back exactly, or is refused with the name of its field."""

import dataclasses
import enum
import math
import random
import struct
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest

import waltz
from waltz._support.changes import UNTYPED, codec_of


class Color(enum.Enum):
    RED = "red"
    BLUE = 2


def draw_float(dice):
    number = struct.unpack("d", dice.randbytes(8))[0]
    return number if math.isfinite(number) and dice.random() < 0.7 else dice.choice([0.1, -0.0, 1e22, 5e-324])


def draw_time(dice):
    zone = dice.choice([None, UTC, timezone(timedelta(minutes=dice.randrange(-720, 720)))])
    micros = dice.choice([0, 120_000, dice.randrange(10**6)])
    return datetime(dice.randrange(2, 9999), 1, 5, dice.randrange(24), 0, 59, micros, zone)


KEYS = {
    int: lambda dice: dice.choice([-1, 1]) * dice.getrandbits(dice.choice([3, 54, 64, 200])),
    str: lambda dice: "".join(dice.choices('a1.:"\\\n\0é😀{', k=dice.randrange(5))),
    UUID: lambda dice: UUID(int=dice.getrandbits(128)),
    date: lambda dice: date.fromordinal(dice.randrange(1, 3_000_000)),
}
LEAVES = KEYS | {
    bool: lambda dice: dice.random() < 0.5,
    float: draw_float,
    Decimal: lambda dice: Decimal(
        f"{dice.choice('+-')}{dice.getrandbits(dice.choice([3, 130]))}E-{dice.randrange(30)}"
    ),
    datetime: draw_time,
    timedelta: lambda dice: timedelta(microseconds=dice.randrange(-(10**12), 10**12)),
    Color: lambda dice: dice.choice(list(Color)),
}
MISFITS = [
    None, True, 1, 1.0, "1", Decimal(1), math.nan, Decimal("Infinity"), "\ud800", b"1", {12: "ada"}, {"a": 1}, [1], {1},
    Color.RED, UUID(int=1), date(2027, 1, 5), datetime(2027, 1, 5, tzinfo=ZoneInfo("Asia/Tokyo")), object(),
]  # fmt: skip


class Drawing:
    def __init__(self, seed):
        self.dice = random.Random(seed)
        self.error_rate = 0
        self.misfits = 0

    def type(self, depth):
        """Returns an annotation, and a function that draws a value for it, or now and then for another type."""
        annotation, draw = self._type(depth)

        def draw_or_err():
            if self.dice.random() >= self.error_rate:
                return draw()
            self.misfits += 1
            return self.dice.choice(MISFITS)

        return annotation, draw_or_err

    def _type(self, depth):
        dice = self.dice
        shape = dice.choice(["leaf", "leaf", "optional", "list", "tuple", "set", "dict", "class"]) if depth else "leaf"
        leaf, key = dice.choice(list(LEAVES)), dice.choice(list(KEYS))
        if shape == "leaf":
            return leaf, lambda: LEAVES[leaf](dice)
        if shape == "set":
            return frozenset[key], lambda: frozenset(KEYS[key](dice) for _ in range(dice.randrange(4)))
        if shape == "class":
            return self.cls(depth - 1)
        inner, draw = self.type(depth - 1)
        return {
            "optional": (inner | None, lambda: draw() if dice.random() < 0.7 else None),
            "list": (list[inner], lambda: [draw() for _ in range(dice.randrange(3))]),
            "tuple": (tuple[inner, leaf], lambda: (draw(), LEAVES[leaf](dice))),
            "dict": (dict[key, inner], lambda: {KEYS[key](dice): draw() for _ in range(dice.randrange(3))}),
        }[shape]

    def cls(self, depth):
        fields = {f"f{index}": self.type(depth) for index in range(self.dice.randrange(1, 4))}
        name = f"Drawn{self.dice.getrandbits(32)}"
        if self.dice.random() < 0.5:
            create = cls = dataclasses.make_dataclass(name, [(field, it[0]) for field, it in fields.items()])
        else:
            cls = pydantic.create_model(name, **{field: (it[0], ...) for field, it in fields.items()})
            create = cls.model_construct
        return cls, lambda: create(**{field: it[1]() for field, it in fields.items()})


def spelled(value):
    """Describes a value with all types and digits, independently of the library's comparison."""
    if dataclasses.is_dataclass(value) or isinstance(value, pydantic.BaseModel):
        return type(value), spelled(vars(value))
    if isinstance(value, dict):
        return "dict", [(spelled(key), spelled(item)) for key, item in value.items()]
    if isinstance(value, list | tuple):
        return "list", list(map(spelled, value))
    if isinstance(value, set | frozenset):
        return type(value), sorted(map(repr, value))
    return value.isoformat() if isinstance(value, datetime) else None, type(value), repr(value).partition("tzinfo")[0]


@pytest.mark.parametrize("first_seed", [0, 100])
def test_a_typed_change_comes_back_exactly_or_is_refused(first_seed):
    refusals = 0
    for seed in range(first_seed, first_seed + 100):
        drawing = Drawing(seed)
        cls, draw = drawing.cls(3)

        class Holder(waltz.Entity[cls]):
            pass

        codec = codec_of(Holder)
        for error_rate in [0, 0.15] * 5:
            drawing.error_rate, drawing.misfits = error_rate, 0
            change = draw()
            try:
                data, back = codec.encode(change)
            except ValueError as error:
                assert drawing.misfits, f"seed {seed}: {change!r} fits its type, but {error}"
                assert f"the field `{cls.__name__}.f" in str(error), f"seed {seed}"
                refusals += 1
                continue
            assert "Tokyo" not in repr(change), f"seed {seed}"
            assert spelled(back) == spelled(change), f"seed {seed}"
            assert spelled(codec.decode(data, True)) == spelled(change), f"seed {seed}"
            assert spelled(codec.decode(b" " + data, True)) == spelled(change), f"seed {seed}"
    assert refusals > 100


def draw_untyped(dice, depth) -> Any:
    shape = dice.choice([None, list, tuple, dict, dict]) if depth else None
    if shape is dict:
        keys = [dice.choice([12, True, None, 1.5]) if dice.random() < 0.1 else KEYS[str](dice) for _ in range(2)]
        return {key: draw_untyped(dice, depth - 1) for key in keys}
    if shape:
        return shape(draw_untyped(dice, depth - 1) for _ in range(dice.randrange(3)))
    return dice.choice(MISFITS) if dice.random() < 0.1 else LEAVES[dice.choice([int, str, bool, float])](dice)


def test_an_untyped_change_comes_back_exactly_or_is_refused():
    refusals = 0
    for seed in range(2000):
        change = draw_untyped(random.Random(seed), 3)
        try:
            data, back = UNTYPED.encode(change)
        except TypeError, ValueError:
            refusals += 1
            continue
        assert spelled(back) == spelled(UNTYPED.decode(data, True)) == spelled(change), f"seed {seed}"
    assert 200 < refusals < 1000
