"""Measures how long after its commit a record shows in a read model, as a reader of the database sees it.

The commit times come from the nodes, which share this machine's clock. The mark is sampled, so each lag is up to one
interval too long.
"""

import bisect
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from machine import connect

import waltz

INTERVAL_SECONDS = 0.01
CATCH_UP_SECONDS = 120
NEXT_ID = "SELECT coalesce(max(next_id), 0) FROM waltz_marks WHERE partition_id = 0"


class _Sample(NamedTuple):
    next_id: int
    time: float


def with_lags[T](client: waltz.Client, port: int, database: str, work: Callable[[], T]) -> tuple[T, list[float]]:
    """Runs `work`, and waits for the read model. Also returns the lag of each new record, in seconds and sorted."""
    start = client.end_of(0)
    has_ended = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        sampling = thread.submit(_sample, client, port, database, has_ended)
        try:
            result = work()
        finally:
            has_ended.set()
        samples, end = sampling.result()
    lags = []
    with client.feed(0, start, until_now=True) as feed:
        for record in (record for record in feed if record.id <= end):
            assert record.time is not None
            seen = samples[bisect.bisect_right(samples, record.id, key=lambda sample: sample.next_id)]
            lags.append(seen.time - record.time.timestamp())
    return result, sorted(lags)


def _sample(client: waltz.Client, port: int, database: str, has_ended: threading.Event) -> tuple[list[_Sample], int]:
    """Also returns the id of the last record, which the last sample includes."""
    samples = []
    with connect(port, database, autocommit=True) as rows:

        def take_sample() -> None:
            [next_id] = rows.execute(NEXT_ID).fetchall()[0]
            samples.append(_Sample(next_id, time.time()))

        while not has_ended.wait(INTERVAL_SECONDS):
            take_sample()
        take_sample()
        end = client.end_of(0)
        deadline = time.monotonic() + CATCH_UP_SECONDS
        while samples[-1].next_id <= end:
            assert time.monotonic() < deadline, f"the read model {database} has not caught up with record {end}"
            time.sleep(INTERVAL_SECONDS)
            take_sample()
    return samples, end
