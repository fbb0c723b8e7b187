"""Measures the processor time of each feature through each interface, and prints its ratio to a yardstick, worst first.

    bindings/test build
    cargo build --release -p waltz-server
    bindings/target/venv/bin/python tests/measure/sweep --rounds 3 asyncio-apply 'http-*'

It needs Linux. `.ci/release sweep` installs what else the rows need; without that, they are skipped. It names the rows
that are above their bounds, and fails only if a row can't run. README.md explains the rows and columns.
"""

import argparse
import asyncio
import fnmatch
import functools
import importlib.util
import logging
import signal
import sys
import time

from measuring import ROWS, Cost, Row
from processes import CLEANUP, Skipped

MODULES = "yardsticks", "appends", "reads", "entities", "databases", "workers", "java", "operations", "deployments"
"""Importing these registers the rows."""
GROWTH_BOUND = 2

Results = dict[str, tuple[Cost, Cost]]


def measure(one: Row, scale: float) -> tuple[Cost, Cost]:
    """The cost of the small input and of the large one."""

    def once(size):
        cost = one.run(size)
        return asyncio.run(cost) if asyncio.iscoroutine(cost) else cost

    small = max(1, round(one.size * scale / 10))
    return once(small), once(10 * small)


def cheapest(*rounds: tuple[Cost, Cost]) -> tuple[Cost, Cost]:
    small, large = (min(costs, key=lambda cost: cost.each) for costs in zip(*rounds, strict=True))
    return small, large


def figure(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def ratio_of(name: str, results: Results) -> float:
    """The ratio to the row's yardstick on the large input, or 0 without one."""
    yardstick = results.get(ROWS[name].yardstick or "")
    return results[name][1].each / yardstick[1].each if yardstick else 0


def excesses(results: Results) -> list[str]:
    found = []
    for name, (small, large) in results.items():
        one, ratio = ROWS[name], ratio_of(name, results)
        if one.bound is not None and ratio > one.bound:
            found.append(f"{name} costs {figure(ratio)} times as much as {one.yardstick}; its bound is {one.bound}")
        if one.yardstick and (growth := large.each / small.each) > GROWTH_BOUND:
            found.append(f"{name} costs {figure(growth)} times as much for each {one.unit} on the large input")
    return found


def print_table(results: Results) -> None:
    ratio = functools.partial(ratio_of, results=results)
    lines = [["row", "unit", "client µs", "servers µs", "growth", "a second", "yardstick", "ratio"]]
    for name in sorted(results, key=ratio, reverse=True):
        small, large = results[name]
        values = [1e6 * large.client / large.count, 1e6 * large.servers / large.count]
        values += [round(large.each / small.each, 2), large.count / large.wall]
        comparison = [ROWS[name].yardstick, figure(ratio(name))] if ratio(name) else ["", ""]
        lines.append([name, ROWS[name].unit, *map(figure, values), *comparison])
    widths = [max(map(len, column)) for column in zip(*lines, strict=False)]
    for line in lines:
        cells = [f"{cell:{side}{width}}" for cell, side, width in zip(line, "<<>>>><>", widths, strict=False)]
        print("  ".join(cells).rstrip())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("rows", nargs="*", default=["*"], help="names of rows, or patterns such as 'http-*'")
    parser.add_argument("--list", action="store_true", help="only print the names of the rows")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the size of each input")
    parser.add_argument("--rounds", type=int, default=1, help="repeats each row, and takes the cheapest round")
    given = parser.parse_args()
    for module in MODULES:
        importlib.import_module(module)
    if unknown := [pattern for pattern in given.rows if not fnmatch.filter(ROWS, pattern)]:
        parser.error(f"no row matches {unknown[0]}; see --list")
    chosen = {name for pattern in given.rows for name in fnmatch.filter(ROWS, pattern)}
    names = [name for name in ROWS if name in chosen or any(ROWS[one].yardstick == name for one in chosen)]
    if given.list:
        print(*sorted(names), sep="\n")
        return 0
    results, has_failed = {}, False
    logging.getLogger("waltz").setLevel(logging.ERROR)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with CLEANUP:
        # A machine can be slow for a minute, so a row's rounds are as far apart as possible.
        for name in names * given.rounds:
            began = time.monotonic()
            try:
                costs = measure(ROWS[name], given.scale)
                results[name] = cheapest(costs, results.get(name, costs))
                note = f"{figure(1e6 * costs[1].each)} µs"
            except Skipped as reason:
                note = f"skipped: {reason}"
            except Exception as error:
                note, has_failed = f"FAILED: {error!r}", True
            print(f"{time.monotonic() - began:5.1f} s  {name}: {note}", file=sys.stderr, flush=True)
    print_table(results)
    for excess in excesses(results):
        print("ABOVE ITS BOUND:", excess)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
