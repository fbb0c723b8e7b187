"""The first seeds on each database. `python -m generated` runs fresh ones."""

import contextlib
from typing import get_args

import pytest
from harness.waiting import IS_LONG

from .bench import Bench
from .case import Dialect
from .draw import draw
from .report import report

_SHORT_RUN: dict[Dialect, int] = {"postgresql": 10, "mysql": 3, "sqlite": 4}
_SHRINK_SECONDS = 60


@pytest.mark.parametrize("dialect", get_args(Dialect))
def test_drawn_cases_match_a_serial_execution(dialect: Dialect) -> None:
    with contextlib.closing(Bench(dialect)) as bench:
        for seed in range(_SHORT_RUN[dialect] * (4 if IS_LONG else 1)):
            case = draw(dialect, seed)
            if fault := bench.find_fault(case):
                pytest.fail(report(bench, seed, case, fault, _SHRINK_SECONDS), pytrace=False)
