"""Tests that failed submissions leak neither memory nor threads."""

import asyncio
import contextlib
import gc
import os
import sys
from pathlib import Path

import pytest

import waltz

AT_ONCE = 1000
# Resident memory wanders by up to 7 MB. So many rounds put a leak far above that.
ROUNDS = 300
# Whatever stayed of each decision would take at least this.
BYTES_OF_EACH = 64


def held():
    gc.collect()
    resident = int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE")
    return resident, sys.getallocatedblocks(), len(os.listdir("/proc/self/task"))


def assert_nothing_stays(one_round):
    for _ in range(ROUNDS // 10):
        one_round()
    before = held()
    for _ in range(ROUNDS):
        one_round()
    resident, objects, threads = (now - then for now, then in zip(held(), before, strict=True))
    assert resident < BYTES_OF_EACH * AT_ONCE * ROUNDS
    assert (objects < AT_ONCE * ROUNDS / 20, threads) == (True, 0), objects


class Stuck(waltz.Callbacks):
    """Partition 1 is never mounted, so its decisions wait."""

    def position(self, partition):
        return waltz.END if partition == 0 else None


@pytest.mark.long
def test_decisions_of_threads(cluster):
    def one_round():
        for _ in range(AT_ONCE):
            with contextlib.suppress(ZeroDivisionError):
                client.submit(0, lambda _: 1 / 0)

    with waltz.connect(cluster) as client:
        assert_nothing_stays(one_round)


@pytest.mark.long
def test_decisions_of_tasks_that_throw_time_out_or_are_cancelled(cluster):
    async def cancel_itself(_):
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    async def one_round():
        kinds = [
            (lambda: client.submit(0, lambda _: 1 / 0), ZeroDivisionError),
            (lambda: client.submit(1, print, timeout=0.001), waltz.TimedOut),
            (lambda: client.submit(0, cancel_itself), asyncio.CancelledError),
            (lambda: asyncio.wait_for(client.submit(1, print), 0.001), asyncio.TimeoutError),
        ] * (AT_ONCE // 4)
        ended = await asyncio.gather(*(submit() for submit, _ in kinds), return_exceptions=True)
        assert [type(one) for one in ended] == [kind for _, kind in kinds]

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        client = loop.run_until_complete(waltz.connect_async(cluster, callbacks=Stuck(), partitions=[0, 1]))
        assert_nothing_stays(lambda: loop.run_until_complete(one_round()))
        loop.run_until_complete(client.close())


def test_clients_give_their_threads_and_files_back(cluster, until):
    def count():
        gc.collect()
        return len(os.listdir("/proc/self/task")), len(os.listdir("/proc/self/fd"))

    async def use():
        async with await waltz.connect_async(cluster) as client:
            await client.feed()
            await client.append(0, "x")

    threads, files = count()
    for _ in range(50):
        asyncio.run(use())
    until(lambda: count()[0] <= threads and count()[1] <= files)
