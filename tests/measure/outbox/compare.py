"""Compares a transfer service on Waltz with the same service on PostgreSQL and an outbox table.

    bindings/test build
    cargo build --release -p waltz-server -p waltz-sql --bins --example transfers
    bindings/target/venv/bin/python tests/measure/outbox/compare.py

All servers and instances share the machine. A transfer ends when its rows are visible. Nothing relays the outbox, which
favours PostgreSQL. The ways take turns, and each figure is a median. A cell has the transfers in a second, and their
ratio to the way `quorum` if that is measured. In the end, each database on Waltz is compared with a rebuild.

ways:     outbox   an outbox on one PostgreSQL server
          quorum   an outbox on a primary that waits for one of its two standbys
          waltz    three nodes and one PostgreSQL server, without trials
          trials   the same with trials
          bare     the script `bare.py`, only in Python
loads:    1x1, 2x8 and 8x1 are instances times callers. `hot` is 2x8 with one payer.
variants: plain    nothing else happens
          writer   a second writer makes transfers in the same partition or outbox, which are not counted
          distant  a proxy adds 1 ms to each round trip to the database, and takes some processor time
"""

import argparse
import contextlib
import itertools
import statistics
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from instance import ACCOUNTS, CALLERS, Service
from machine import Postgres, cluster
from psycopg_service import rebuild
from second_writer import writing
from stacks import STACKS, Instance, Result, add_options, command_of, open_service, run, started
from tables import print_head, print_row

import waltz
from waltz_testkit.proxy import Proxy

WAYS = ("outbox", "quorum", "waltz", "trials", "bare")
VARIANTS = ("plain", "writer", "distant")
DISTANCE_SECONDS = 0.001
"""What the variant `distant` adds to each round trip to the database."""
# The instances, the callers in each, and how many accounts pay. Instances are never stopped, so their number grows.
LOADS = {"1x1": (1, 1, ACCOUNTS), "2x8": (2, CALLERS, ACCOUNTS), "hot": (2, CALLERS, 1), "8x1": (8, 1, ACCOUNTS)}
WARM_UP_SECONDS = 0.3


@dataclass
class Servers:
    nodes: str
    client: waltz.Client
    postgres: dict[str, Postgres]
    """The server of each way."""
    unused_partitions: Iterator[int]


class Comparison:
    """The instances of one stack. Each service has a database and a partition of its own."""

    def __init__(self, stack: str, servers: Servers, given: argparse.Namespace, cleanup: contextlib.ExitStack) -> None:
        self._stack, self._servers, self._given, self._cleanup = stack, servers, given, cleanup
        self._command = [*command_of(stack, given.rust), servers.nodes]
        self._services: dict[tuple[str, bool], Service] = {}
        self._processes: dict[tuple[Service | None, int], Instance] = {}
        self._instances: dict[Service, list[Instance]] = {}

    def measure(self, load: str, variant: str) -> list[str]:
        """Returns a cell for each way."""
        count, callers, payers = LOADS[load]
        services = {way: self._service(way, is_distant=variant == "distant") for way in self._given.ways}
        for service in services.values():
            self._grow(service, count, callers)

        def run_round(service: Service) -> Result:
            writer = writing(self._servers.client, service, self._given.writer_rate)
            with writer if variant == "writer" else contextlib.nullcontext():
                return run(self._instances[service], service, callers, payers, self._given.seconds)

        rounds = [{way: run_round(service) for way, service in services.items()} for _ in range(self._given.rounds)]
        results = {way: [one[way] for one in rounds] for way in services}
        cells = {
            way: describe_rate(results[way], None if way == "quorum" else results.get("quorum")) for way in results
        }
        for way, service in services.items() if self._given.details else ():
            with self._servers.postgres[way].logging_statements() as texts:
                transfers = len(run_round(service).micros)
            cells[way] += f", {describe_costs(results[way])}, {len(texts) / transfers:.1f} round trips"
        return list(cells.values())

    def check_rebuilds(self) -> Iterator[str]:
        """Yields the speed of each rebuild."""
        for (way, _), service in self._services.items():
            if way not in ("waltz", "trials"):
                continue
            postgres = self._servers.postgres[way]
            # These transfers also wait until the last appends of the second writer are applied.
            run(self._instances[service], service, 1, ACCOUNTS, 0.1)
            for together in (False, True) if self._given.rebuild else (True,):
                postgres.create("rebuilt")
                rate = rebuild(self._servers.nodes, service.partition, postgres.port, together=together)
                if postgres.accounts("rebuilt") != postgres.accounts(service.database):
                    sys.exit(f"{self._stack}, {way}: the database differs from a rebuild")
                yield f"Python rebuilds `{way}` with `{'apply_together' if together else 'apply'}` at {rate:,.0f}/s."

    def _service(self, way: str, *, is_distant: bool) -> Service:
        if (way, is_distant) not in self._services:
            postgres, kind = self._servers.postgres[way], "outbox" if way == "quorum" else way
            name = f"{self._stack.lower()}_{way}_{len(self._services)}"
            postgres.create(name)
            port = postgres.port
            if is_distant:
                proxy = Proxy(("127.0.0.1", postgres.port), delay=DISTANCE_SECONDS)
                port = self._cleanup.enter_context(contextlib.closing(proxy)).port
            partition = 0 if kind == "outbox" else next(self._servers.unused_partitions)
            self._services[way, is_distant] = Service(name, kind, port, name, partition)
        return self._services[way, is_distant]

    def _grow(self, service: Service, count: int, callers: int) -> None:
        instances = self._instances.setdefault(service, [])
        added = [self._process(service, number) for number in range(len(instances), count)]
        open_service(added, service)
        instances += added
        # A JVM optimizes a method only after thousands of calls. Services of one kind run the same methods.
        first_of_kind = next(other for other in self._instances if other.kind == service.kind)
        if added and self._command[0] == "java" and service == first_of_kind:
            run(added, service, max(2, CALLERS // len(added)), ACCOUNTS, self._given.jvm_warm_up * len(added))
        if added:
            run(instances, service, callers, ACCOUNTS, WARM_UP_SECONDS)

    def _process(self, service: Service, number: int) -> Instance:
        key = service if self._stack == "Django" else None, number
        if key not in self._processes:
            self._processes[key] = self._cleanup.enter_context(started(self._command))
        return self._processes[key]


def describe_rate(results: list[Result], baseline: list[Result] | None) -> str:
    rate = f"{statistics.median(one.rate for one in results):,.0f}"
    if baseline is None:
        return rate
    ratio = statistics.median(one.rate / other.rate for one, other in zip(results, baseline, strict=True))
    return f"{rate} ({ratio:.2f})"


def describe_costs(results: list[Result]) -> str:
    p99 = statistics.median(one.micros[len(one.micros) * 99 // 100] for one in results) / 1000
    decisions = statistics.median(one.decisions / len(one.micros) for one in results)
    return f"p99 {p99:.1f} ms, {decisions:.1f} decisions"


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_options(parser, STACKS)
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS[:-1])
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=LOADS)
    parser.add_argument("--variants", nargs="+", choices=VARIANTS, default=["plain"])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1, help="of one way in one round")
    parser.add_argument("--jvm-warm-up", type=float, default=20, help="seconds for each JVM and kind of service")
    parser.add_argument("--writer-rate", type=float, default=200, help="transfers a second of the second writer")
    parser.add_argument("--details", action="store_true", help="add p99, and decisions and round trips per transfer")
    parser.add_argument("--rebuild", action="store_true", help="print the speed of rebuilds")
    given = parser.parse_args()
    if "bare" in given.ways and given.only != ["Python"]:
        parser.error("the way `bare` needs `--only Python`")
    return given


def main() -> None:
    given, rebuilds = parse_options(), list[str]()
    with contextlib.ExitStack() as running:
        folder = Path(running.enter_context(tempfile.TemporaryDirectory()))
        partitions = 2 * len(given.only) * len(given.ways)
        nodes = running.enter_context(cluster(given.program, folder, partitions))
        postgres = dict.fromkeys(WAYS, running.enter_context(Postgres()))
        if "quorum" in given.ways:
            postgres["quorum"] = running.enter_context(Postgres.with_quorum())
        servers = Servers(nodes, running.enter_context(waltz.connect(nodes)), postgres, iter(range(partitions)))
        print_head("stack", "load", *given.ways)
        for stack in given.only:
            with contextlib.ExitStack() as cleanup:
                comparison = Comparison(stack, servers, given, cleanup)
                for load, variant in itertools.product([load for load in LOADS if load in given.loads], given.variants):
                    title = load if variant == "plain" else f"{load}, {variant}"
                    print_row(stack, title, *comparison.measure(load, variant))
                rebuilds += comparison.check_rebuilds()
    if given.rebuild:
        print("", *rebuilds, sep="\n")


if __name__ == "__main__":
    main()
