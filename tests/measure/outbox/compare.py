"""Compares a transfer service on Waltz with the same service on PostgreSQL and an outbox table.

    bindings/test build
    cargo build --release -p waltz-server -p waltz-sql --bins --example transfers
    bindings/target/venv/bin/python tests/measure/outbox/compare.py

All servers and instances share the machine. Nothing relays the outbox, which favours PostgreSQL. The ways take turns,
and each figure is a median. A cell has the transfers in a second, and their ratio to the way `quorum` if that is
measured. In the end, the balances of each service are compared with its outbox or its log.

A transfer ends when its rows are visible, except on entities. There it ends when the log has committed it, and one more
process applies it to the read model. The column `lag` has the p99 of that delay in the way `entities`.

ways:     outbox   an outbox on one PostgreSQL server, with 10,000 accounts
          quorum   an outbox on a primary that waits for one of its two standbys
          entities three nodes, and a read model in one PostgreSQL server. Each process has read all 1,000 accounts
          unread   the same with 100,000 accounts, and empty caches at the start of each round. It runs only the load
                   2x8, and also reports how much memory a process needs to cache all accounts
          trials   three nodes and one PostgreSQL server, with 10,000 accounts. Decisions read the rows, in trials
          waltz    the same without trials
          bare     the script `bare.py`, only in Python
loads:    1x1, 2x8 and 8x1 are instances times callers. `hot` is 2x8 with one payer.
variants: plain    nothing else happens
          writer   a second writer writes to the same partition or outbox, which is not counted
          distant  a proxy adds 1 ms to each round trip to the database, and takes some processor time
"""

import argparse
import contextlib
import itertools
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from deployments import DecidingInSql, Deployment, OnEntities, WithOutbox
from instance import ACCOUNTS, CALLERS, Service
from machine import Postgres, cluster, create_log
from psycopg_service import rebuild
from second_writer import writing
from stacks import JVM_STACKS, STACKS, Instance, Result, add_options, ask_all, command_of, open_service, started
from tables import print_head, print_row

from waltz_testkit.proxy import Proxy


class Load(NamedTuple):
    instances: int
    callers: int
    has_one_payer: bool = False


WAYS = ("outbox", "quorum", "entities", "unread", "trials", "waltz", "bare")
ENTITY_ACCOUNTS = {"entities": 1_000, "unread": 100_000}
VARIANTS = ("plain", "writer", "distant")
DISTANCE_SECONDS = 0.001
"""What the variant `distant` adds to each round trip to the database."""
# A measured service is never closed in an instance, so the number of instances only grows.
LOADS = {"1x1": Load(1, 1), "2x8": Load(2, CALLERS), "hot": Load(2, CALLERS, has_one_payer=True), "8x1": Load(8, 1)}
WARM_UP_SECONDS = 2
"""Lets new instances open their connections, and prepare their statements."""
LEAD_IN_SECONDS = 0.5
"""Precedes each measured run. While the other ways had their turns, a pool may have closed its idle connections."""
QUICK_WARM_UP = ["-XX:CompileThresholdScaling=0.1", "-Xmn32m"]
"""Has a JVM optimize a method after a tenth of the usual calls, and touch all of its young generation early."""
WARM = 0.05
"""JVMs count as warm once all of them together compile for less than this share of a round."""
MOST_WARM_UP_ROUNDS = 20
LITTLE_GARBAGE = ["-XX:+UseSerialGC", "-Xmn8m"]
"""Keeps a JVM's garbage out of its resident memory."""


@dataclass
class Servers:
    nodes: str
    postgres: dict[str, Postgres]
    """The server of each way."""
    unused_partitions: Iterator[int]


class Comparison:
    """The instances of one stack. Each service has a database of its own, and a partition or a log."""

    def __init__(self, stack: str, servers: Servers, given: argparse.Namespace, cleanup: contextlib.ExitStack) -> None:
        self._stack = stack
        self._servers = servers
        self._given = given
        self._cleanup = cleanup
        self._ways = [way for way in given.ways if stack != "Django" or way not in ENTITY_ACCOUNTS]
        self._deployments: dict[tuple[str, bool], Deployment] = {}
        self._processes: dict[object, Instance] = {}
        self.notes: list[str] = []
        """Results that have no place in the table."""

    def prepare(self) -> None:
        """Does the work that needs no quiet machine."""
        if "unread" in self._ways:
            self._measure_cache(self._deployment("unread"))
        if self._stack in JVM_STACKS:
            # The two outboxes run the same methods, and so do the two ways on entities.
            for way in dict.fromkeys({"quorum": "outbox", "unread": "entities"}.get(way, way) for way in self._ways):
                self._warm_up_jvms(self._deploy(way, "warm_up", is_distant=False))

    def measure(self, name: str, variant: str) -> list[str]:
        """Returns a cell for each way, and one for the lag."""
        load = LOADS[name]
        ways = [way for way in self._ways if way != "unread" or name == "2x8"]
        deployments = {way: self._deployment(way, is_distant=variant == "distant") for way in ways}
        for deployment in deployments.values():
            self._grow(deployment, load)

        def run_round() -> dict[str, Result]:
            return {way: self._run(deployment, load, variant) for way, deployment in deployments.items()}

        for _ in range(MOST_WARM_UP_ROUNDS if self._stack in JVM_STACKS else 0):
            if compiling_in([run_round()]) < WARM:
                break
        rounds = [run_round() for _ in range(self._given.rounds)]
        if self._stack in JVM_STACKS:
            share = compiling_in(rounds)
            self.notes.append(f"{self._stack}, {name}: the JVMs together were compiling for {share:.0%} of the time.")
        results = {way: [one[way] for one in rounds] for way in ways}
        cells = {way: describe_rate(results[way], None if way == "quorum" else results.get("quorum")) for way in ways}
        for way, deployment in deployments.items() if self._given.details else ():
            with deployment.postgres.logging_statements() as texts:
                transfers = len(self._run(deployment, load, variant).micros)
            # PgJDBC sends the statements of one text together, but PostgreSQL logs each of them.
            unit = "statements" if self._stack in JVM_STACKS else "round trips"
            cells[way] += f", {describe_costs(results[way])}, {len(texts) / transfers:.1f} {unit}"
        lag = describe_lag(results["entities"]) if "entities" in results else "-"
        return [*(cells.get(way, "-") for way in self._given.ways), lag]

    def check(self) -> None:
        for (way, _), deployment in self._deployments.items():
            if deployment.instances:
                deployment.check()
            if self._given.rebuild and way in ("waltz", "trials"):
                self._rebuild(way, deployment)

    def _rebuild(self, way: str, deployment: Deployment) -> None:
        postgres = deployment.postgres
        for together in False, True:
            postgres.create("rebuilt")
            rate = rebuild(self._servers.nodes, deployment.service.partition, postgres.port, together=together)
            if postgres.accounts("rebuilt") != postgres.accounts(deployment.service.database):
                sys.exit(f"{self._stack}, {way}: the database differs from a rebuild")
            handler = "apply_together" if together else "apply"
            self.notes.append(f"Python rebuilds `{way}` with `{handler}` at {rate:,.0f}/s.")

    def _measure_cache(self, unread: Deployment) -> None:
        full = replace(unread.service, kind="entities", accounts=unread.service.accounts - 1)
        with started([*command_of(self._stack, self._given.rust, LITTLE_GARBAGE), self._servers.nodes]) as instance:
            # A small cache comes first, so that the code is loaded.
            open_service([instance], replace(full, name="small", accounts=ENTITY_ACCOUNTS["entities"]))
            before = instance.resident_bytes()
            open_service([instance], full)
            mebibytes = (instance.resident_bytes() - before) / 2**20
        self.notes.append(f"{self._stack}: a cache of {full.accounts + 1:,} accounts takes {mebibytes:.0f} MiB.")

    def _warm_up_jvms(self, deployment: Deployment) -> None:
        """Runs the JVMs in pairs, because every further instance of a service slows the others down."""
        count = max(LOADS[name].instances for name in self._given.loads)
        for first in range(0, count, 2):
            deployment.add([self._process(number) for number in (first, first + 1)])
            # Most methods run once for each database transaction, and concurrent callers would share those.
            transfers = 0
            while transfers < 2 * self._given.jvm_warm_up:
                transfers += len(deployment.run(callers=1, seconds=1).micros)
            for has_one_payer in True, False:
                deployment.run(CALLERS, seconds=1, has_one_payer=has_one_payer)
            deployment.close()

    def _run(self, deployment: Deployment, load: Load, variant: str) -> Result:
        if deployment.service.kind == "unread":
            deployment.reopen()
        else:
            deployment.run(load.callers, LEAD_IN_SECONDS, has_one_payer=load.has_one_payer)
        before = self._await_idle_compilers()
        with writing(deployment, self._given.writer_rate) if variant == "writer" else contextlib.nullcontext():
            result = deployment.run(load.callers, self._given.seconds, has_one_payer=load.has_one_payer)
        return replace(result, compiling=(self._compiled_seconds() - before) / self._given.seconds)

    def _await_idle_compilers(self) -> float:
        """Keeps the compilations that one way has caused from slowing down the next. Returns `_compiled_seconds`."""
        earlier = 0.0
        while (seconds := self._compiled_seconds()) > earlier:
            earlier = seconds
            time.sleep(0.2)
        return seconds

    def _compiled_seconds(self) -> float:
        jvms = list(self._processes.values()) if self._stack in JVM_STACKS else []
        return sum(int(millis) for [millis] in ask_all(jvms, "compiled")) / 1000

    def _deployment(self, way: str, *, is_distant: bool = False) -> Deployment:
        if (way, is_distant) not in self._deployments:
            purpose = "distant" if is_distant else "near"
            self._deployments[way, is_distant] = self._deploy(way, purpose, is_distant=is_distant)
        return self._deployments[way, is_distant]

    def _deploy(self, way: str, purpose: str, *, is_distant: bool) -> Deployment:
        nodes = self._servers.nodes
        postgres = self._servers.postgres[way]
        name = f"{self._stack.lower()}_{way}_{purpose}"
        port = postgres.port
        if is_distant:
            proxy = Proxy(("127.0.0.1", postgres.port), delay=DISTANCE_SECONDS)
            port = self._cleanup.enter_context(contextlib.closing(proxy)).port
        service = Service(name, way, port, name, partition=0, accounts=ENTITY_ACCOUNTS.get(way, ACCOUNTS))
        if way in ("outbox", "quorum"):
            return WithOutbox(replace(service, kind="outbox"), postgres, nodes)
        if way in ENTITY_ACCOUNTS:
            create_log(self._given.program, nodes, name)
            return OnEntities(service, postgres, nodes, applier=self._process("read model"))
        return DecidingInSql(replace(service, partition=next(self._servers.unused_partitions)), postgres, nodes)

    def _grow(self, deployment: Deployment, load: Load) -> None:
        numbers = range(len(deployment.instances), load.instances)
        if numbers:
            is_shared = self._stack != "Django"
            deployment.add([self._process(number if is_shared else (deployment, number)) for number in numbers])
            deployment.run(load.callers, WARM_UP_SECONDS)

    def _process(self, key: object) -> Instance:
        if key not in self._processes:
            command = [*command_of(self._stack, self._given.rust, QUICK_WARM_UP), self._servers.nodes]
            self._processes[key] = self._cleanup.enter_context(started(command))
        return self._processes[key]


def compiling_in(rounds: list[dict[str, Result]]) -> float:
    return statistics.mean(result.compiling for one in rounds for result in one.values())


def p99_of(ordered: Sequence[float]) -> float:
    return ordered[len(ordered) * 99 // 100]


def describe_rate(results: list[Result], baseline: list[Result] | None) -> str:
    rate = f"{statistics.median(one.rate for one in results):,.0f}"
    if baseline is None:
        return rate
    ratio = statistics.median(one.rate / other.rate for one, other in zip(results, baseline, strict=True))
    return f"{rate} ({ratio:.2f})"


def describe_lag(results: list[Result]) -> str:
    """The p99 of all rounds together, so that one bad round shows."""
    return f"{1000 * p99_of(sorted(lag for one in results for lag in one.lags)):.0f} ms"


def describe_costs(results: list[Result]) -> str:
    p99 = statistics.median(p99_of(one.micros) for one in results) / 1000
    decisions = statistics.median(one.decisions / len(one.micros) for one in results)
    return f"p99 {p99:.1f} ms, {decisions:.1f} decisions"


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_options(parser, STACKS)
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS[:-1])
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=LOADS)
    parser.add_argument("--variants", nargs="+", choices=VARIANTS, default=["plain"])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2, help="of one way in one round")
    parser.add_argument("--jvm-warm-up", type=int, default=1500, help="transfers of each JVM in each way")
    parser.add_argument("--writer-rate", type=float, default=200, help="writes a second of the second writer")
    parser.add_argument("--details", action="store_true", help="add p99, and decisions and round trips per transfer")
    parser.add_argument("--rebuild", action="store_true", help="print the speed of rebuilds")
    parser.add_argument("--pause", action="store_true", help="after all warm-ups, wait for Enter before each stack")
    given = parser.parse_args()
    if "bare" in given.ways and given.only != ["Python"]:
        parser.error("the way `bare` needs `--only Python`")
    return given


def report(stack: str, comparison: Comparison, given: argparse.Namespace) -> None:
    print_head("stack", "load", *given.ways, "lag")
    for load, variant in itertools.product([load for load in LOADS if load in given.loads], given.variants):
        print_row(stack, load if variant == "plain" else f"{load}, {variant}", *comparison.measure(load, variant))
    comparison.check()
    print("", f"{stack}: the balances match the stored transfers.", *comparison.notes, sep="\n", flush=True)


def main() -> None:
    given = parse_options()
    with contextlib.ExitStack() as running:
        folder = Path(running.enter_context(tempfile.TemporaryDirectory()))
        # A way that decides in SQL needs a partition for the warm-up, for a near database and for a distant one.
        partitions = max(1, 3 * len(given.only) * len({"trials", "waltz", "bare"}.intersection(given.ways)))
        nodes = running.enter_context(cluster(given.program, folder, partitions))
        postgres = dict.fromkeys(WAYS, running.enter_context(Postgres()))
        if "quorum" in given.ways:
            postgres["quorum"] = running.enter_context(Postgres.with_quorum())
        servers = Servers(nodes, postgres, iter(range(partitions)))
        cleanups = {stack: running.enter_context(contextlib.ExitStack()) for stack in given.only}
        comparisons = {stack: Comparison(stack, servers, given, cleanup) for stack, cleanup in cleanups.items()}
        for comparison in comparisons.values():
            comparison.prepare()
        for stack, comparison in comparisons.items():
            if given.pause:
                print(f"Press Enter to measure {stack}.", file=sys.stderr, flush=True)
                input()
            with cleanups[stack]:
                report(stack, comparison, given)


if __name__ == "__main__":
    main()
