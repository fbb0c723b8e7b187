"""Deadlines fire, late decisions are not appended, and calls that could only deadlock raise."""

import asyncio
import contextlib
import threading
import time
from concurrent.futures import Future

import pytest

import waltz


def test_a_late_decision_is_not_appended(client):
    def decide(decision):
        decision.append("late")
        time.sleep(0.06)

    client.flush()
    with pytest.raises(waltz.TimedOut):
        client.submit(0, decide, timeout=0.05)
    assert client.append(0, "first") == 0


@pytest.mark.parametrize("swallowed", [(), asyncio.CancelledError], ids=["cancelled", "swallows the cancellation"])
def test_a_coroutine_is_cancelled_at_its_deadline(cluster, swallowed):
    async def decide(decision):
        decision.append("late")
        with contextlib.suppress(swallowed):
            await asyncio.Event().wait()

    async def submit(client):
        with pytest.raises(waltz.TimedOut):
            await client.submit(0, decide, timeout=0.2)
        assert asyncio.current_task().cancelling() == 0
        return await client.append(0, "first")

    async def main():
        async with await waltz.connect_async(cluster) as client:
            await client.flush()
            done, _ = await asyncio.wait([asyncio.create_task(submit(client))], timeout=20)
            assert [task.result() for task in done] == [0]

    asyncio.run(main())


def test_the_callers_own_cancellation_is_not_turned_into_a_timeout(cluster):
    async def decide(_):
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    async def main():
        async with await waltz.connect_async(cluster) as client:
            await client.submit(0, decide, timeout=60)

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())


class Calling(waltz.Callbacks):
    """Makes a call while it applies the first transaction of partition 0."""

    def __init__(self, call):
        self.call, self.client, self.outcome = call, None, Future()

    def position(self, partition):
        return waltz.NOTHING

    def apply(self, transaction):
        if (transaction.partition, transaction.id) == (0, 0):
            try:
                self.outcome.set_result(self.call(self.client))
            except Exception as error:
                self.outcome.set_exception(error)


def call_in_apply(cluster, call, **settings):
    callbacks = Calling(call)
    with waltz.connect(cluster, callbacks=callbacks, **settings) as callbacks.client:
        callbacks.client.flush()
        callbacks.client.append_nowait(0, "x")
        return callbacks.outcome.result(20)


WAITS = {
    "flush": lambda client, partition: client.flush(),
    "append": lambda client, partition: client.append(partition, "y"),
    "result": lambda client, partition: client.append_nowait(partition, "y").result(),
    "submit": lambda client, partition: client.submit(partition, lambda decision: decision.append("y")).id,
    "wait_applied": lambda client, partition: client.wait_applied(partition, 0),
}


@pytest.mark.parametrize("wait", WAITS)
@pytest.mark.parametrize(("partition", "threads"), [(0, 4), (1, 1)], ids=["own partition", "only thread"])
def test_a_callback_may_not_wait_for_itself(cluster, wait, partition, threads):
    with pytest.raises(waltz.WouldDeadlock):
        call_in_apply(cluster, lambda client: WAITS[wait](client, partition), threads=threads)


@pytest.mark.parametrize("wait", ["append", "result", "submit"])
def test_a_callback_may_wait_for_another_partition(cluster, wait):
    assert call_in_apply(cluster, lambda client: WAITS[wait](client, 1)) == 0


def test_a_callback_may_read_and_begin_an_append(cluster):
    data, pending = call_in_apply(cluster, lambda client: (client.fetch(0, 0).data, client.append_nowait(0, "y")))
    assert (data, pending.result()) == (b"x", 1)


def test_a_decision_may_append_but_not_flush(client):
    assert client.submit(0, lambda _: client.submit(0, lambda inner: inner.append("x")).id).value == 0
    with pytest.raises(waltz.WouldDeadlock):
        client.submit(0, lambda _: client.flush(), timeout=20)
    client.flush()


def test_a_coroutine_callback_may_not_wait_for_itself_but_may_start_a_task(cluster):
    class Reacting(waltz.Callbacks):
        def position(self, partition):
            return waltz.NOTHING

        async def apply(self, transaction):
            if transaction.id == 0:
                for call in [self.client.flush(), self.client.append(0, "y"), self.client.submit(0, print)]:
                    with pytest.raises(waltz.WouldDeadlock):
                        await call
                self.task = asyncio.create_task(self.client.append(0, "z"))

    async def main():
        callbacks = Reacting()
        async with await waltz.connect_async(cluster, callbacks=callbacks) as callbacks.client:
            await asyncio.wait_for(callbacks.client.append(0, "x"), 20)
            return await callbacks.task

    assert asyncio.run(main()) == 1


def test_a_committed_decision_returns_at_its_deadline_while_apply_blocks(cluster):
    release = threading.Event()
    callbacks = Calling(lambda _: release.wait(30))
    with waltz.connect(cluster, callbacks=callbacks) as client:
        client.flush()
        try:
            decided = client.submit(0, lambda decision: decision.append("x"), timeout=2)
        finally:
            release.set()
    assert (decided.id, decided.applied, callbacks.outcome.result()) == (0, False, True)
