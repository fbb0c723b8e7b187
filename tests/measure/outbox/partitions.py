"""Measures what it costs that the trials of four partitions take turns.

    bindings/test build
    cargo build --release -p waltz-server
    bindings/target/venv/bin/python tests/measure/outbox/partitions.py

Each transfer stays within one partition, so the service may declare its partitions independent. A cell has the median
of the transfers in a second, and their ratio to those with independent partitions in the same round.
"""

import argparse
import contextlib
import tempfile
from pathlib import Path

from compare import LOADS, WARM_UP_SECONDS, describe_rate
from instance import ACCOUNTS, Service
from machine import Postgres, cluster
from psycopg_service import SEPARATE_PARTITIONS
from stacks import RELEASE, Instance, command_of, open_service, run, started
from tables import print_head, print_row

PARTITIONS = 4
KINDS = ("independent", "trials")


def measure(given: argparse.Namespace, load: str) -> list[str]:
    count, callers, _ = LOADS[load]
    with contextlib.ExitStack() as running:
        folder = Path(running.enter_context(tempfile.TemporaryDirectory()))
        postgres = running.enter_context(Postgres())
        deployments: dict[Service, list[Instance]] = {}
        for kind in KINDS:
            # A service applies all partitions of its log, so each needs a cluster of its own.
            (folder / kind).mkdir()
            nodes = running.enter_context(cluster(given.program, folder / kind, PARTITIONS))
            postgres.create(kind)
            service = Service(kind, kind, postgres.port, kind, SEPARATE_PARTITIONS)
            command = [*command_of("Python", Path()), nodes]
            deployments[service] = [running.enter_context(started(command)) for _ in range(count)]
            open_service(deployments[service], service)
            run(deployments[service], service, callers, ACCOUNTS, WARM_UP_SECONDS)
        rounds = [
            [run(instances, service, callers, ACCOUNTS, given.seconds) for service, instances in deployments.items()]
            for _ in range(given.rounds)
        ]
    independent, in_turns = map(list, zip(*rounds, strict=True))
    return [describe_rate(independent, None), describe_rate(in_turns, independent)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", type=Path, default=RELEASE / "waltz")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2, help="of one kind in one round")
    given = parser.parse_args()
    print_head("load", "independent partitions", "taking turns")
    for load in "1x1", "2x8", "8x1":
        print_row(load, *measure(given, load))


if __name__ == "__main__":
    main()
