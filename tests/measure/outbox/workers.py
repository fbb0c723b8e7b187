"""Measures what many single-threaded Python workers, such as gunicorn's, cost the database that they share.

Each worker mounts all partitions. In the load `paced`, requests arrive one at a time at random workers, so most workers
only observe. In the load `busy`, every worker makes one request after another. The round trips include the three of the
application. The connections are those that the workers hold, sampled during the load. The pages are those of the
marks table and its index, whose old row versions a long reader keeps alive.
"""

import argparse
import collections
import contextlib
import random
import re
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from instance import ACCOUNTS, Request, Service
from machine import Postgres, cluster, connect
from psycopg_service import ALL_PARTITIONS
from stacks import HERE, RELEASE, Instance, open_service, run, started
from tables import print_head, print_row

WAYS = ("waltz", "trials")
CONNECTIONS = "SELECT count(*) FROM pg_stat_activity WHERE application_name ~ '^worker' GROUP BY application_name"
PAGES = "SELECT heap_blks_hit + idx_blks_hit FROM pg_statio_user_tables WHERE relname = 'waltz_marks'"
SAMPLE_SECONDS = 0.2


def make_requests(workers: list[Instance], service: Service, rate: float | None, seconds: float) -> int:
    """Returns the number of requests. Without a `rate`, all workers are busy."""
    if rate is None:
        return len(run(workers, service, 1, ACCOUNTS, seconds).micros)
    began, requests = time.monotonic(), 0
    while time.monotonic() < began + seconds:
        worker = random.choice(workers)
        worker.send("call", service.name, requests, *Request.random(ACCOUNTS))
        if worker.reply()[1] != "ok":
            sys.exit("a request has failed")
        requests += 1
        time.sleep(max(0, began + requests / rate - time.monotonic()))
    return requests


def measure(
    workers: list[Instance], service: Service, postgres: Postgres, rate: float | None, given: argparse.Namespace
) -> list[str]:
    make_requests(workers, service, rate, given.warm_up)
    samples: list[list[int]] = []
    with (
        connect(postgres.port, service.database, autocommit=True, options="-c log_statement=none") as monitor,
        postgres.logging_statements() as texts,
        ThreadPoolExecutor(1) as thread,
    ):
        [[pages_before]] = monitor.execute(PAGES)
        load = thread.submit(make_requests, workers, service, rate, given.seconds)
        while not load.done():
            samples.append([count for [count] in monitor.execute(CONNECTIONS)])
            wait([load], SAMPLE_SECONDS)
        [[pages]] = monitor.execute(PAGES)
    requests = load.result()
    if given.statements:
        for text, count in collections.Counter(re.sub(r"\d+", "N", text) for text in texts).most_common():
            print(f"{count / requests:6.2f}  {text[:160]}", file=sys.stderr)
    mean = statistics.mean(map(sum, samples)) / len(workers)
    most = max(count for sample in samples for count in sample)
    costs = [f"{total / requests:.1f}" for total in (len(texts), pages - pages_before)]
    return [f"{requests / given.seconds:,.0f}", f"{mean:.1f}", str(most), *costs]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", type=Path, default=RELEASE / "waltz")
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS)
    parser.add_argument("--workers", type=int, default=16)
    parser.add_argument("--partitions", type=int, default=8)
    parser.add_argument("--rate", type=float, default=50, help="requests a second in the load `paced`")
    parser.add_argument("--warm-up", type=float, default=5, help="seconds before each load is measured")
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--statements", action="store_true", help="list the round trips of a request on standard error")
    parser.add_argument("--long-reader", action="store_true", help="keep a snapshot open during the loads")
    given = parser.parse_args()
    print_head(
        "way", "load", "requests a second", "connections per worker", "at most", "round trips each", "pages each"
    )
    with tempfile.TemporaryDirectory() as folder, Postgres() as postgres:
        for way in given.ways:
            with cluster(given.program, Path(folder) / way, given.partitions) as nodes, contextlib.ExitStack() as stack:
                postgres.create(way)
                command = [sys.executable, str(HERE / "psycopg_service.py"), nodes]
                commands = [["env", f"PGAPPNAME=worker{number}", *command] for number in range(given.workers)]
                workers = [stack.enter_context(started(command)) for command in commands]
                service = Service(way, way, postgres.port, way, ALL_PARTITIONS)
                open_service(workers, service)
                if given.long_reader:
                    reader = stack.enter_context(connect(postgres.port, way))
                    reader.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM accounts")
                for load, rate in ("paced", given.rate), ("busy", None):
                    print_row(way, load, *measure(workers, service, postgres, rate, given))


if __name__ == "__main__":
    main()
