"""Draws a case from a seed.

Each case first draws how much of each ingredient it has, as in swarm testing. A case with everything in it would
rarely share a trial, because any generated key or deferred trigger ends one.
"""

import random
from collections.abc import Sequence
from typing import get_args

from .case import (
    SLOTS,
    Action,
    Append,
    Call,
    Case,
    Dialect,
    Flaw,
    Hold,
    Instance,
    Item,
    Key,
    Migration,
    Operation,
    Read,
    Scope,
    Step,
    Storage,
    Table,
    Timing,
    Trigger,
)
from .definitions import DEFINITIONS
from .migrations import KINDS
from .reading import WAYS
from .validity import made_valid

_EVERYDAY_ACTIONS: tuple[Action, ...] = "insert", "insert", "read", "read", "get_or_create", "add", "set"
_LONGER_THAN_A_TRIAL_WAITS = 4.5


def draw(dialect: Dialect, seed: int) -> Case:
    return made_valid(_Drawing(dialect, seed).case())


class _Drawing:
    def __init__(self, dialect: Dialect, seed: int) -> None:
        self._dialect = dialect
        self._random = random.Random(f"{dialect} {seed}")
        self._tables = self._one_of(1, 2, 2, 3)
        self._operations = self._one_of(1, 2, 3, 4)
        self._slots = self._random.randint(1, SLOTS)
        self._trait_rate = self._one_of(0.1, 0.3, 0.6)
        self._key_rate = self._one_of(0, 0.5, 1)
        self._sharing_rate = self._one_of(0, 0.4, 0.8)
        self._way_rate = self._one_of(0, 0, 0.7)
        self._flaw_rate = self._one_of(0, 0, 0.15, 0.4)
        self._append_rate = self._one_of(0, 0, 0.15, 0.3)
        self._crowding_rate = self._one_of(0, 0.6)
        self._actions = [*_EVERYDAY_ACTIONS, *self._random.sample(get_args(Action), 4)]
        self._definitions: list[str] = []
        if dialect == "postgresql" and self._chance(0.4):
            self._definitions = self._random.sample(list(DEFINITIONS), self._one_of(2, 3, 4))
            # Only the fee depends on these definitions.
            self._actions += ["charge"] * 5

    def case(self) -> Case:
        return Case(
            dialect=self._dialect,
            tables=tuple(self._table() for _ in range(self._tables)),
            operations=tuple(self._operation(may_only_read=number > 0) for number in range(self._operations)),
            instances=self._instances(),
            schedule=self._schedule(),
            partitions=self._one_of(1, 2, 2, 3, 4),
            callers=self._one_of(2, 4, 6, 8, 8),
            has_wrong_locks=self._chance(0.5),
            declares_independence=self._chance(0.5),
        )

    def _table(self) -> Table:
        return Table(
            key=self._trait(get_args(Key), self._key_rate),
            storage=self._trait(get_args(Storage), 0.4),
            trigger=self._trait(get_args(Trigger), self._trait_rate),
            foreign_key=self._trait(get_args(Timing), self._trait_rate),
            unique_code=self._trait(get_args(Timing), self._trait_rate),
            has_unique_slots=self._chance(self._trait_rate),
            has_check=self._chance(self._trait_rate),
            filled_slots=self._random.randint(0, SLOTS),
        )

    def _operation(self, may_only_read: bool) -> Operation:
        only_reads = may_only_read and self._chance(0.25)
        reads = self._one_of(1, 2) if only_reads else self._one_of(0, 1, 1, 1, 2)
        step_count = 0 if only_reads else self._one_of(1, 2, 2, 3, 4)
        steps = tuple(self._step() for _ in range(step_count))
        return Operation(
            reads=tuple(self._read(steps) for _ in range(reads)),
            steps=steps,
            declines=self._trait(("never", "by_returning", "by_raising"), 0.4),
        )

    def _read(self, steps: tuple[Step, ...]) -> Read:
        """Most decisions read a table that their own events change."""
        tables = [step.table for step in steps] if self._chance(0.7) else []
        return Read(
            table=self._random.choice(tables or range(self._tables)),
            scope=self._trait(get_args(Scope), self._sharing_rate / 2),
            way=self._trait(list(WAYS[self._dialect]), self._way_rate),
            all_slots=self._chance(0.6),
            adds_fee=self._chance(0.8 if self._definitions else 0.2),
        )

    def _step(self) -> Step:
        return Step(
            action=self._random.choice(self._actions),
            table=self._random.randrange(self._tables),
            scope=self._trait(get_args(Scope), self._sharing_rate),
        )

    def _instances(self) -> tuple[Instance, ...]:
        trial_rate = self._one_of(0, 0.5, 1, 1, 1)
        return tuple(
            Instance(
                has_trials=self._chance(trial_rate),
                applies_together=self._chance(0.2),
                has_other_driver_settings=self._chance(0.3),
            )
            for _ in range(self._one_of(1, 1, 2, 2, 3))
        )

    def _schedule(self) -> tuple[Item, ...]:
        items: list[Item] = [self._request() for _ in range(self._random.randint(8, 24))]
        kinds = [self._random.choice(list(KINDS[self._dialect])) for _ in range(self._one_of(0, 0, 1, 2, 3))]
        disturbances: list[Item] = [self._migration(kind) for kind in (*kinds, *self._definitions)]
        disturbances += [self._hold() for _ in range(self._one_of(0, 0, 0, 0, 1, 2))]
        for disturbance in disturbances:
            items.insert(self._random.randrange(1, len(items) - 2), disturbance)
        return tuple(items)

    def _request(self) -> Call | Append:
        operation = self._random.randrange(self._operations)
        slot = self._random.randrange(self._slots)
        # `made_valid` reduces these to the numbers of partitions and instances, which all divide 12.
        partition = self._random.randrange(12)
        instance = self._random.randrange(12)
        # Calls share a trial only if they wait for the same partition in the same instance.
        if self._chance(self._crowding_rate):
            partition = instance = 0
        if self._chance(self._append_rate):
            return Append(operation, partition, slot)
        return Call(
            operation,
            partition,
            instance,
            slot,
            flaw=self._trait((None, *get_args(Flaw)), self._flaw_rate),
            flawed_table=self._random.randrange(self._tables),
            is_impatient=self._chance(0.4),
        )

    def _migration(self, kind: str) -> Migration:
        return Migration(
            kind=kind,
            table=self._random.randrange(self._tables),
            variant=self._random.randrange(60),
            pause=self._one_of(0, 0.01, 0.04, 0.04),
        )

    def _hold(self) -> Hold:
        return Hold(
            seconds=_LONGER_THAN_A_TRIAL_WAITS if self._chance(0.03) else self._one_of(0.05, 0.2, 0.4),
            table=self._random.randrange(self._tables),
            slot=self._random.randrange(self._slots) if self._chance(0.6) else None,
            blocks_readers=self._chance(0.5),
        )

    def _trait[T](self, choices: Sequence[T], rate: float) -> T:
        """Returns the first choice, which is the plain one, or at this rate any other."""
        return self._random.choice(choices[1:]) if self._chance(rate) else choices[0]

    def _one_of[T](self, *choices: T) -> T:
        return self._random.choice(choices)

    def _chance(self, rate: float) -> bool:
        return self._random.random() < rate
