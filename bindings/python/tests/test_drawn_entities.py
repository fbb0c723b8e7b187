"""Draws entity types, and checks that every state equals a plain fold over the entity's history.

A type has a few fields, each a collection or a value with either right or wrong snapshot code. A seed then decides,
evicts, restarts, repairs, and deploys releases that add a field without changing the snapshot version. A failure names
its seed, which `WALTZ_TEST_SEED` repeats.
"""

import collections
import copy
import dataclasses
import os
import random
from collections.abc import Callable
from datetime import date, timedelta
from decimal import Decimal
from enum import IntEnum
from typing import Any, NamedTuple

import pytest

import waltz

from .runs import IS_LONG

FIRST_SEED = int(os.environ.get("WALTZ_TEST_SEED", "0"))
SEEDS = 1 if "WALTZ_TEST_SEED" in os.environ else 50 if IS_LONG else 2
STEPS = 40
KEYS = "abc"
# A change of this length is followed by a snapshot.
PADDING = "x" * 300_000


class Stage(IntEnum):
    OPEN = 0
    PAID = 1


class Seat(NamedTuple):
    row: int
    guest: str


@dataclasses.dataclass
class Ticket:
    price: int
    is_paid: bool = False


def same(value: Any) -> Any:
    return value


class Shape(NamedTuple):
    """One kind of field. `step` returns the value after a change with a number, and may modify the earlier one."""

    initial: Any
    step: Callable[[Any, int], Any]
    save: Callable[[Any], Any] = same
    restore: Callable[[Any], Any] = same
    mistakes: tuple[Callable[[Any], Any], ...] = ()
    """What people write instead of `restore`."""


def modified(method: str, argument: Callable[[int], Any]) -> Callable[[Any, int], Any]:
    def step(value: Any, number: int) -> Any:
        getattr(value, method)(argument(number))
        return value

    return step


def count(counts: Any, number: int) -> Any:
    counts[str(number % 3)] += 1
    return counts


SHAPES = {
    "total": Shape(0, lambda total, number: total + number, mistakes=(lambda _: 0, float)),
    "names": Shape([], modified("append", str), mistakes=(sorted, lambda names: names[-2:])),
    "seats": Shape(
        {}, modified("update", lambda it: {it: "sold"}), same, lambda it: {int(k): v for k, v in it.items()}, (same,)
    ),
    "tags": Shape(set(), modified("add", same), sorted, set, (same, frozenset)),
    "pair": Shape((0, 0), lambda pair, number: (pair[1], number), same, tuple, (same,)),
    "amount": Shape(Decimal(0), lambda it, number: it + Decimal(number) / 10, str, Decimal, (same, float)),
    "day": Shape(date(2030, 1, 1), lambda day, number: day + timedelta(number), str, date.fromisoformat, (same,)),
    "stage": Shape(Stage.OPEN, lambda _, number: Stage(number % 2), same, Stage, (same, bool)),
    "seat": Shape(Seat(0, ""), lambda _, number: Seat(number, "Ada"), same, lambda it: Seat(*it), (same, tuple)),
    "counts": Shape(collections.defaultdict(int), count, same, lambda it: collections.defaultdict(int, it), (same,)),
    "recent": Shape(
        collections.deque(maxlen=2),
        modified("append", same),
        list,
        lambda it: collections.deque(it, maxlen=2),
        (same, collections.deque),
    ),
    "tickets": Shape(
        [],
        modified("append", lambda number: Ticket(number, is_paid=True)),
        lambda tickets: [vars(it) for it in tickets],
        lambda tickets: [Ticket(**it) for it in tickets],
        (same, lambda tickets: [Ticket(it["price"]) for it in tickets]),
    ),
}


def entity_type(restorers: dict[str, Callable[[Any], Any]], in_class_body: bool) -> type[waltz.Entity]:
    """Creates a type with these fields. Its `restore` leaves a field alone that the snapshot lacks."""

    class Drawn(waltz.Entity):
        kind = "drawn"

        def __init__(self) -> None:
            for name in () if in_class_body else restorers:
                setattr(self, name, copy.deepcopy(SHAPES[name].initial))

        def apply(self, change: Any) -> None:
            number = change["number"]
            for name in restorers:
                setattr(self, name, SHAPES[name].step(getattr(self, name), number))

        def snapshot(self) -> Any:
            return {name: SHAPES[name].save(getattr(self, name)) for name in restorers}

        def restore(self, snapshot: Any) -> None:
            for name in restorers.keys() & snapshot.keys():
                setattr(self, name, restorers[name](snapshot[name]))

    for name in restorers if in_class_body else ():
        setattr(Drawn, name, copy.deepcopy(SHAPES[name].initial))
    return Drawn


class Service:
    """Two instances of the current release, and the history that each entity has to have."""

    def __init__(self, client: waltz.Client, draws: random.Random) -> None:
        self.client = client
        self.draws = draws
        self.histories: dict[str, list[int]] = {key: [] for key in KEYS}
        self.restorers: dict[str, Callable[[Any], Any]] = {}
        self.has_mistakes = draws.random() < 0.5
        self.in_class_body = draws.random() < 0.2
        self.instances: list[waltz.Entities[Any]] = []
        for _ in range(draws.randint(1, 3)):
            self.deploy()

    def deploy(self) -> None:
        name = self.draws.choice(list(SHAPES))
        is_wrong = self.has_mistakes and self.draws.random() < 0.6
        self.restorers.setdefault(name, self.draws.choice(SHAPES[name].mistakes) if is_wrong else SHAPES[name].restore)
        self.restart()

    def restart(self) -> None:
        self.client.flush()
        drawn = entity_type(dict(self.restorers), self.in_class_body)
        self.instances = [self.client.entities(drawn, 1, capacity=capacity, snapshots=1) for capacity in (1, 10)]

    def decide(self) -> None:
        key = self.draws.choice(KEYS)
        change = {"number": self.draws.randrange(20), "padding": PADDING if self.draws.random() < 0.3 else ""}
        self.draws.choice(self.instances).decide(key, lambda _: ([change], None))
        self.histories[key].append(change["number"])

    def repair(self) -> None:
        key = self.draws.choice(KEYS)
        numbers = [self.draws.randrange(20) for _ in range(self.draws.randrange(3))]
        id = self.client.append(
            0, '{"numbr": 1}', event="drawn", append_locks=[waltz.Lock("drawn", key)], labels={"key.0": key}
        )
        self.draws.choice(self.instances).repair(key, id, [{"number": it} for it in numbers], reason="a typo")
        self.histories[key] += numbers

    def compare(self) -> None:
        key = self.draws.choice(KEYS)
        state = self.draws.choice(self.instances).read(key)
        for name in self.restorers:
            expected = copy.deepcopy(SHAPES[name].initial)
            for number in self.histories[key]:
                expected = SHAPES[name].step(expected, number)
            # The text also shows the types.
            shown = [repr(sorted(it) if type(it) is set else it) for it in (getattr(state, name), expected)]
            assert shown[0] == shown[1], f"the field {name} of {key!r} differs from its history"


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + SEEDS))
def test_every_state_equals_a_fold_over_its_history(client: waltz.Client, seed: int) -> None:
    draws = random.Random(seed)
    service = Service(client, draws)
    weights = {service.decide: 20, service.restart: 4, service.repair: 2, service.deploy: 1}
    for step in draws.choices(list(weights), list(weights.values()), k=STEPS):
        step()
        service.compare()
    client.flush()
    if not service.has_mistakes and (padded := [it for it in client.feed(0, until_now=True) if len(it.data) > 100_000]):
        snapshots = client.history(0, waltz.Match(["waltz-snapshot"])).transactions
        assert snapshots, f"right code got no snapshot in spite of {len(padded)} long changes"
