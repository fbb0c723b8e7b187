import asyncio
import json
import queue
import threading
from datetime import datetime, timedelta

import pytest
from prometheus_client import CollectorRegistry

import waltz
from waltz.prometheus import Collector


def data_of(client, event, partition=0):
    return [one.data for one in client.history(partition, waltz.Match(events=[event])).transactions]


def test_failed_jobs_are_retried_in_the_order_of_their_key(client, until):
    ids = []

    @client.worker("charge", events=["placed"], key="customer", backoff=0.01)
    def charge(job):
        ids.append(job.id)
        job.append(str(job.json()["order"]) if job.attempt > 1 else object(), event="paid")
        if job.attempt == 2:
            raise SystemExit

    for order in range(3):
        client.append(0, json.dumps({"customer": "ada", "order": order}), event="placed")
    until(lambda: len(data_of(client, "paid")) == 3)
    assert data_of(client, "paid") == [b"0", b"1", b"2"]
    assert (len(ids), len(set(ids)), charge.problems) == (9, 3, {})


def test_timers_fire_unless_cancelled_and_send_messages(cluster, client):
    received = queue.Queue()
    client.worker("expire")(lambda job: job.append_group([waltz.message("refund", 2, job.key, job.data)]))
    client.worker("refund")(lambda job: received.put((job.partition, job.key, job.data)))
    a, b, c = (waltz.Timer("expire", key) for key in "abc")
    client.append_group(0, [a.after(3600), b.after(timedelta(hours=2), "b"), c.at(datetime.now() + timedelta(days=1))])
    client.append_group(0, [a.cancel()])
    cluster.advance_clock(3 * 3600)
    assert received.get(timeout=60) == (2, "b", b"b")
    cluster.advance_clock(24 * 3600)
    assert received.get(timeout=60) == (2, "c", b"")


def test_closing_the_client_commits_running_jobs(cluster, client):
    started, closing = threading.Event(), threading.Event()
    with waltz.connect(cluster) as other:

        @other.worker("slow", events=["placed"], lease=60)
        def slow(job):
            started.set()
            closing.wait()
            job.append("1", event="paid")

        client.append(0, "", event="placed")
        assert started.wait(60)
        threading.Timer(0.1, closing.set).start()
    slow.wait()
    assert data_of(client, "paid") == [b"1"]


def test_wrong_options_are_refused(client):
    async def coroutine(job): ...

    client.worker("w", events=["a"])(print).close()
    for options in {"events": ["b"]}, {"events": "a"}, {"start": "now"}, {"concurrency": 0}, {"attempts": -1}:
        with pytest.raises(ValueError):
            client.worker("w", **{"events": ["a"], **options})(print)
    with pytest.raises(TypeError, match="no option 'event'"):
        client.worker("w", event="a")(print)
    with pytest.raises(TypeError, match="asynchronous"):
        client.worker("w", events=["a"])(coroutine)


def test_coroutines_are_cancelled_at_their_timeout(cluster):
    async def main():
        async with await waltz.connect_async(cluster) as client:

            @client.worker("charge", events=["placed"], concurrency=1, timeout=0.5, backoff=0)
            async def charge(job):
                if job.attempt == 1:
                    await asyncio.Event().wait()
                if job.attempt == 2:
                    raise asyncio.CancelledError
                job.append(str(job.attempt), event="paid")

            await charge
            with pytest.raises(ValueError, match="exists with the events"):
                await client.worker("charge")(print)
            await client.append(0, "", event="placed")
            assert int((await anext(await client.feed(0, query=waltz.Match(events=["paid"])))).data) >= 3

    asyncio.run(asyncio.wait_for(main(), 60))


def test_gauges_show_parked_jobs_and_timers(client, until):
    client.append_group(0, [waltz.Draft("", event="placed"), waltz.Timer("w", "t").after(3600)])
    client.worker("w", events=["placed"], attempts=1)(lambda job: 1 / 0)
    registry = CollectorRegistry()
    registry.register(Collector(client))
    names = [f"waltz_client_worker_{name}" for name in ("backlog", "parked", "timers")]
    until(lambda: all(registry.get_sample_value(name, {"worker": "w", "partition": "0"}) == 1 for name in names))
