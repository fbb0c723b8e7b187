"""Commits the migration of each lookup at the worst moment, which a drawn case meets only by chance."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import psycopg
import pytest
from harness.servers import execute
from harness.waiting import IS_LONG

import waltz
import waltz.testing

from . import engines
from .case import Instance
from .definitions import DEFINITIONS
from .engines import Engine
from .lookups import Lookup

pytestmark = pytest.mark.xdist_group("definitions")

_KINDS = list(DEFINITIONS)[:: 1 if IS_LONG else 8]
_WARM_UP = 40
"""After this many transactions, a session has cached the definitions and plans of the lookup and of Waltz."""


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Engine]:
    with contextlib.closing(engines.start("postgresql", tmp_path_factory.mktemp("engine"))) as started:
        yield started


def prepare(engine: Engine, kind: str) -> Lookup:
    with contextlib.closing(engine.open_empty("service")) as connection:
        for statement in Lookup(kind).creation():
            execute(connection, statement)
    return Lookup(kind)


def migrate(engine: Engine, lookup: Lookup) -> None:
    with contextlib.closing(engine.connect_operator()) as connection:
        for statement in lookup.migration(locks=False):
            execute(connection, statement)


def look_up(session: Any, lookup: Lookup) -> int:
    return int(session.execute(f"SELECT {lookup.factor()}").fetchone()[0])


@pytest.mark.parametrize("kind", _KINDS)
def test_only_a_snapshot_from_before_the_migration_fails_the_lookup(engine: Engine, kind: str) -> None:
    """This tests the entry, without Waltz."""
    lookup, preparing = prepare(engine, kind), Instance(has_other_driver_settings=True)
    with engine.connect_instance(preparing) as warm, engine.connect_instance(preparing) as cold:
        assert look_up(warm, lookup) == 1
        warm.commit()
        cold.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        cold.execute("SELECT")
        migrate(engine, lookup)
        with contextlib.suppress(psycopg.IntegrityError):
            assert look_up(cold, lookup) == 0
        cold.rollback()
        assert look_up(warm, lookup) == look_up(cold, lookup) == 1


def database(engine: Engine, apply: Callable[[waltz.Transaction, waltz.Statements], None]) -> waltz.Database:
    return waltz.Database(lambda: engine.connect_instance(Instance()), apply, events=["*"], trials=False)


@pytest.mark.parametrize("warm_up", [0, _WARM_UP] if IS_LONG else [_WARM_UP])
@pytest.mark.parametrize("kind", [kind for kind in _KINDS if not Lookup(kind).writes])
def test_a_decision_is_right_or_refused(engine: Engine, kind: str, warm_up: int) -> None:
    lookup = prepare(engine, kind)

    def decide(meanwhile: Callable[[], object] = lambda: None) -> int:
        with service.snapshot(waltz.testing.decision()) as session:
            meanwhile()
            with contextlib.suppress(psycopg.IntegrityError):
                return look_up(session, lookup)
        return 0

    with contextlib.closing(database(engine, lambda *_: None)) as service, engine.connect_operator() as reader:
        service.position(0)
        assert all(decide() for _ in range(warm_up))
        # This snapshot keeps PostgreSQL from removing the rows of the old definition.
        reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT")
        with contextlib.suppress(waltz.StaleSnapshot):
            assert decide(lambda: migrate(engine, lookup)) == 1
        assert decide() == 1, "a migration that is older than the snapshot does not count"


@pytest.mark.parametrize("warm_up", [0, _WARM_UP] if IS_LONG else [0])
@pytest.mark.parametrize("kind", _KINDS)
def test_an_apply_commits_the_right_value(engine: Engine, kind: str, warm_up: int) -> None:
    lookup = prepare(engine, kind)
    found: dict[int, int] = {}

    def apply(transaction: waltz.Transaction, session: waltz.Statements) -> None:
        if transaction.id == warm_up and warm_up not in found:
            found[warm_up] = 0
            migrate(engine, lookup)
        found[transaction.id] = look_up(session, lookup)

    with contextlib.closing(database(engine, apply)) as service:
        service.position(0)
        for id in range(warm_up + 1):
            service.apply(waltz.testing.transaction(id=id))
    assert list(found.values()) == [1] * (warm_up + 1)
