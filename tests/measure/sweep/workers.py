"""Workers that drain a backlog."""

import asyncio
import contextlib
import itertools
import json
import threading

from http_caller import Http
from logs import backlog
from measuring import nothing, row, timed
from processes import node

import waltz


@row("py-worker", 10_000, "redis-worker", unit="job")
def py_worker(count):
    handled, done = itertools.count(1), threading.Event()

    def handle(job):
        if next(handled) == count:
            done.set()

    with node().connect(backlog(count)) as client, timed(count) as cost:
        worker = client.worker("sweep", events=["job"], key="key", start="beginning")(handle)
        assert done.wait(120)
        worker.close()
    return cost


@row("asyncio-worker", 10_000, "redis-worker", unit="job")
async def asyncio_worker(count):
    handled, done = itertools.count(1), asyncio.Event()

    async def handle(job):
        if next(handled) == count:
            done.set()

    async with await waltz.connect_async(node().address, log=backlog(count)) as client:
        with timed(count) as cost:
            worker = await client.worker("sweep", events=["job"], key="key", start="beginning")(handle)
            await asyncio.wait_for(done.wait(), 120)
            await worker.close()
    return cost


@row("http-worker", 3000, "redis-worker", unit="job")
def http_worker(count):
    """Takes eight jobs at a time, and completes them over eight connections."""
    log, left = backlog(count), count
    with contextlib.ExitStack() as stack, timed(count, nothing) as cost:
        callers = [stack.enter_context(Http(log)) for _ in range(8)]
        while left > 0:
            jobs = json.loads(
                callers[0].ask("/workers/sweep/take?event=job&key=key&start=beginning&wait=5s&limit=8", b"")
            )["jobs"]
            for caller, job in zip(callers, jobs, strict=False):
                caller.send(f"/jobs/complete?receipt={job['receipt']}", b"")
            for caller in callers[: len(jobs)]:
                caller.receive()
            left -= len(jobs)
    return cost
