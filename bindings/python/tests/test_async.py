"""The client for asyncio."""

import asyncio
import contextlib
import time

import pytest

import waltz

COUNTER = waltz.Lock("counter", 0)


class Counter(waltz.Callbacks):
    def __init__(self):
        self.values = []

    async def position(self, partition):
        return len(self.values) - 1

    async def apply(self, transaction):
        assert asyncio.current_task() is not None
        self.values.append(int(transaction.data))


def test_a_backlog_is_applied_once_across_a_failure_and_lets_other_tasks_run(cluster):
    failed, turns = [], set()

    class Slow(Counter):
        async def apply(self, transaction):
            if transaction.id == 70 and not failed:
                raise ValueError("not yet")
            time.sleep(0.001)
            await super().apply(transaction)

        def failed(self, transaction, error):
            failed.append(transaction.id)

    async def main():
        async with await waltz.connect_async(cluster) as writer:
            await writer.append_group(0, [waltz.Draft(str(number)) for number in range(100)])
        counter = Slow()
        async with await waltz.connect_async(cluster, callbacks=counter, partitions=[0]) as client:
            applied = asyncio.ensure_future(client.wait_applied(0, 99, timeout=60))
            while not applied.done():
                turns.add(len(counter.values))
                await asyncio.sleep(0)
            await applied
        assert (counter.values, failed) == (list(range(100)), [70])
        assert len(turns) > 20

    asyncio.run(main())


def test_coroutines_decide_and_apply(cluster):
    counter = Counter()

    async def count(decision):
        following = len(counter.values)
        await asyncio.sleep(0)
        decision.append(str(following), write_locks=[COUNTER])
        return following

    async def main():
        async with await waltz.connect_async(cluster, callbacks=counter, partitions=[0]) as client:
            decided = await asyncio.gather(*(client.submit(0, count) for _ in range(50)))
            assert sorted(one.value for one in decided) == counter.values == list(range(50))
            with pytest.raises(ZeroDivisionError):
                await client.submit(0, lambda _: 1 / 0)
            with pytest.raises(waltz.Conflict):
                await client.append(0, "0", write_locks=[COUNTER], at=3)

    asyncio.run(main())


def test_every_call_is_awaitable(cluster):
    async def main():
        async with await waltz.connect_async(cluster) as client:
            assert await asyncio.gather(*(client.append(1, "x", event="e") for _ in range(3))) == [0, 1, 2]
            assert ((await client.fetch(1, 2)).data, await client.end_of(1)) == (b"x", 2)
            newest = await client.history(1, waltz.Match(["e"]), newest_first=True, limit=1)
            assert [one.id for one in newest.transactions] == [2]
            await client.advance_consumer("audit", {1: 0})
            feed = await client.feed(after=await client.consumer_positions("audit"), until_now=True)
            assert [one.id async for one in feed] == [1, 2]
            await client.remove_consumer("audit")
            await client.flush()
            cluster.suspend_feeds()
            with pytest.raises(waltz.InDoubt) as raised:
                await client.append(1, "y", timeout=0.5)
            cluster.resume_feeds()
            assert await client.outcome_of(raised.value.attempt) == 3
            await client.set_partitions([0])
            with pytest.raises(waltz.NotFound):
                await client.append(1, "z")

    asyncio.run(main())


def test_waits_that_are_cancelled_lose_nothing_of_a_feed(cluster):
    async def main():
        async with await waltz.connect_async(cluster) as client, await client.feed(0) as feed:
            seen = []

            async def read():
                seen.append((await anext(feed)).id)

            for count in range(1, 200):
                append = asyncio.ensure_future(client.append(0, "x"))
                while len(seen) < count:
                    reading = asyncio.ensure_future(read())
                    for _ in range(1 + count % 3):
                        await asyncio.sleep(0)
                    reading.cancel()
                    with contextlib.suppress(asyncio.CancelledError):
                        await reading
                    assert feed.positions[0].mark == len(seen) - 1
                await append
            assert seen == list(range(199))

    asyncio.run(main())


def test_a_decision_that_is_cancelled_appends_nothing(cluster):
    async def main():
        entered = asyncio.Event()

        async def hang(decision):
            decision.append("x")
            entered.set()
            await asyncio.Event().wait()

        async with await waltz.connect_async(cluster) as client:
            submitted = asyncio.ensure_future(client.submit(0, hang))
            await entered.wait()
            submitted.cancel()
            await client.flush()
            assert await client.append(0, "y") == 0

    asyncio.run(main())
