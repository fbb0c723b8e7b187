"""Runs drawn cases on one database. Exits with 1 if any of them fails."""

import argparse
import contextlib
import logging
import os
import random
import sys
import time
from pathlib import Path
from typing import get_args

from . import case as ingredients
from .bench import Bench
from .case import Case, Dialect
from .draw import draw
from .report import report

_CASES_PER_LINE = 50


def main() -> int:
    options = _parse_options()
    logging.basicConfig(level=logging.INFO if options.verbose else logging.CRITICAL)
    seeds = range(options.first_seed, options.first_seed + options.cases)
    print(f"{options.dialect}: seeds {seeds.start} to {seeds.stop - 1}", flush=True)
    began = time.monotonic()
    failed: list[int] = []

    def print_summary(count: int) -> None:
        seconds = time.monotonic() - began
        print(f"{options.dialect}: {count} cases in {seconds:.0f} s; failed seeds: {failed or 'none'}", flush=True)

    with contextlib.closing(Bench(options.dialect)) as bench:
        for count, seed in enumerate(seeds, 1):
            case = _load(options.program) if options.program else draw(options.dialect, seed)
            logging.info("seed %d", seed)
            runs = (bench.find_fault(case) for _ in range(options.runs))
            if fault := next(filter(None, runs), None):
                failed.append(seed)
                print(report(bench, seed, case, fault, options.shrink), end="\n\n", flush=True)
                if not options.keep_going:
                    break
            if count % _CASES_PER_LINE == 0 and count < options.cases:
                print_summary(count)
    print_summary(count)
    return 1 if failed else 0


def _parse_options() -> argparse.Namespace:
    first_seed = os.environ.get("WALTZ_TEST_FIRST_SEED") or random.randrange(1_000_000_000)
    parser = argparse.ArgumentParser(prog="python -m generated", description=__doc__)
    parser.add_argument("dialect", choices=get_args(Dialect))
    parser.add_argument("--cases", type=int, default=100, help="how many seeds to run (100)")
    parser.add_argument("--first-seed", type=int, default=first_seed, help="WALTZ_TEST_FIRST_SEED, or a random one")
    parser.add_argument("--runs", type=int, default=1, help="how often to run each case, since races vary (1)")
    parser.add_argument("--shrink", type=float, default=90, metavar="SECONDS", help="time to reduce a failure (90)")
    parser.add_argument("--keep-going", action="store_true", help="go on after a failure")
    parser.add_argument("--program", type=Path, metavar="FILE", help="run this `Case(…)` in place of drawn ones")
    parser.add_argument("--verbose", action="store_true", help="show each seed, and what Waltz logs")
    options = parser.parse_args()
    if min(options.cases, options.runs) < 1:
        parser.error("--cases and --runs have to be at least 1")
    return options


def _load(path: Path) -> Case:
    case = eval(path.read_text(), dict(vars(ingredients)))
    assert isinstance(case, Case), f"{path} has to contain one expression `Case(…)`"
    return case


if __name__ == "__main__":
    sys.exit(main())
