"""What a short run leaves to a long one, which WALTZ_TEST_LONG=1 asks for."""

import os
import random
from collections import defaultdict

import pytest

IS_LONG = os.environ.get("WALTZ_TEST_LONG") == "1"

_STACKS = {"dbapi", "psycopg2", "sqlalchemy", "django", "async", "asyncpg", "sqlite", "postgres", "mariadb"}
"""The arguments with which a test in `databases` chooses a layer or a database."""
_CASES_PER_TEST = 2


def of_short_run(items: list[pytest.Function]) -> list[pytest.Function]:
    """Drops the tests with the marker `long`, and runs each of the others on only a few layers and databases."""
    tests = defaultdict(list)
    for item in items:
        if not item.get_closest_marker("long"):
            tests[item.path, item.originalname].append(item)
    kept = set()
    for (path, _), cases in tests.items():
        has_stacks = path.parent.name == "databases" and any(_arguments(case)[0] for case in cases)
        kept.update(_sample(cases) if has_stacks else cases)
    return [item for item in items if item in kept]


def _arguments(case: pytest.Function) -> tuple[set[tuple[str, str]], set[tuple[str, str]]]:
    """The arguments that choose a layer or a database, and the others."""
    stacks, others = set(), set()
    for name, value in case.callspec.params.items() if hasattr(case, "callspec") else ():
        (stacks if isinstance(value, str) and value in _STACKS else others).add((name, repr(value)))
    return stacks, others


def _sample(cases: list[pytest.Function]) -> list[pytest.Function]:
    """A few cases on different layers and databases, in which each other parameter still takes all its values."""
    # Each test gets other cases, and the same ones in every run.
    left = random.Random(cases[0].originalname).sample(cases, len(cases))
    required = set().union(*(_arguments(case)[1] for case in cases))
    chosen, covered = [], set()
    while left and (len(chosen) < _CASES_PER_TEST or not required <= covered):
        best = max(left, key=lambda case: [len(kind - covered) for kind in reversed(_arguments(case))])
        left.remove(best)
        chosen.append(best)
        covered.update(*_arguments(best))
    return chosen
