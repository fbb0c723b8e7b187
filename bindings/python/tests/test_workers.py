import asyncio
import contextlib
import json
import math
import queue
import threading
from datetime import UTC, datetime, timedelta, timezone
from uuid import UUID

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


def test_closing_the_client_stops_all_workers_before_it_waits(cluster, client):
    started, finish = threading.Semaphore(0), threading.Event()

    def slow(job):
        started.release()
        finish.wait()
        job.append("1", event="paid")

    service = waltz.connect(cluster, close_timeout=3600)
    idle = [service.worker(f"idle-{number}", concurrency=1)(print) for number in range(3)]
    for number in range(3):
        service.worker(f"slow-{number}", events=["placed"], concurrency=1, timeout=3600)(slow)
    client.append(0, "", event="placed")
    waiting = threading.Thread(target=lambda: [worker.wait() for worker in idle])
    closing = threading.Thread(target=service.close)
    try:
        assert all(started.acquire(timeout=60) for _ in range(3))
        closing.start()
        waiting.start()
        waiting.join(60)
        assert not waiting.is_alive() and closing.is_alive()
    finally:
        finish.set()
    closing.join()
    assert data_of(client, "paid") == [b"1"] * 3


def test_closing_an_async_client_stops_all_workers_before_it_waits(cluster, client):
    async def main():
        started, finish = asyncio.Semaphore(0), asyncio.Event()

        async def slow(job):
            started.release()
            await finish.wait()
            job.append(job.data, event="paid")

        service = await waltz.connect_async(cluster, close_timeout=3600)
        for number in range(3):
            await service.worker(f"slow-{number}", events=["placed"], timeout=3600)(slow)
        client.append(0, "running", event="placed")
        for _ in range(3):
            await started.acquire()
        closing = asyncio.create_task(service.close())
        await asyncio.sleep(0)
        await service.append(0, "late", event="placed")
        finish.set()
        await closing

    asyncio.run(asyncio.wait_for(main(), 60))
    assert data_of(client, "paid") == [b"running"] * 3


def test_leaving_async_with_gives_up_jobs_after_the_timeout(cluster, caplog):
    async def main():
        started = asyncio.Event()
        async with await waltz.connect_async(cluster, close_timeout=0.1) as service:

            @service.worker("slow", events=["placed"], start="beginning", timeout=3600)
            async def slow(job):
                started.set()
                await asyncio.Event().wait()

            await service.append(0, "", event="placed")
            await started.wait()

    asyncio.run(asyncio.wait_for(main(), 60))
    assert "unfinished jobs will run again" in caplog.text


def test_a_handler_can_close_its_client(cluster, client):
    service = waltz.connect(cluster, close_timeout=3600)
    worker = service.worker("blocking", events=["placed"], timeout=3600)(lambda job: service.close())
    client.append(0, "", event="placed")
    worker.wait()

    async def main():
        service = await waltz.connect_async(cluster, close_timeout=3600)
        await service.worker("async", events=["placed"], timeout=3600, start="beginning")(lambda job: service.close())
        while service.health.connected:
            await asyncio.sleep(0.01)

    asyncio.run(asyncio.wait_for(main(), 60))


@pytest.mark.parametrize("start", ["serve()", "child = Process(target=serve); child.start(); child.join()"])
def test_the_exit_of_a_process_stops_all_workers_and_commits_their_jobs(run_program, node, start):
    source = f"""
        import threading, waltz
        from multiprocessing import Process

        def serve():
            started = threading.Semaphore(0)
            clients = [waltz.connect("{node}", partitions=[0], close_timeout=3600) for _ in range(2)]
            idle = [client.worker(f"idle-{{number}}")(print) for number, client in enumerate(clients)]

            def slow(job):
                started.release()
                for worker in idle:
                    worker.wait()
                job.append("1", event="paid")

            for number, client in enumerate(clients):
                client.worker(f"slow-{{number}}", events=["placed"], timeout=3600)(slow)
            clients[0].append(0, "", event="placed")
            for _ in clients:
                started.acquire()

        if __name__ == "__main__":
            {start}
    """
    run_program(source)
    with waltz.connect(node) as client:
        assert data_of(client, "paid") == [b"1"] * 2


def test_a_higher_version_changes_the_key_to_a_nested_field(client, until):
    keys = []

    def charge(job):
        keys.append(job.key)
        if job.key == "ada":
            raise ValueError("the card has expired")

    client.worker("charge", events=["placed"])(charge).close()
    with pytest.raises(ValueError, match="version"):
        client.worker("charge", events=["placed"], key="customer.id")(charge)
    client.worker("charge", events=["placed"], key="customer.id", version=1, attempts=1, concurrency=1)(charge)
    for customer in "ada", "ada", "bo":
        client.append(0, json.dumps({"customer": {"id": customer}}), event="placed")
    until(lambda: "bo" in keys)
    assert sorted(keys) == ["ada", "bo"]


def test_timers_and_messages_name_their_worker():
    timer = waltz.Timer("w", "t")
    drafts = timer.after(1), timer.at(datetime.now()), waltz.message("w", 1, "k", ""), timer.cancel()
    assert [draft.labels.get("worker") for draft in drafts] == ["w", "w", "w", None]


@pytest.mark.parametrize("key", ["t", UUID(int=17)])
def test_the_drafts_of_timers_and_messages_show_the_stored_format(key):
    timer, labels = waltz.Timer("w", key), {"worker": "w", "key": str(key)}
    locks = of_worker, of_timer = waltz.Lock("waltz-worker", "w"), waltz.Lock("waltz-timer", f"w/{key}")
    for label, draft in ("after", timer.after(2, "x")), ("at", timer.at(datetime.fromtimestamp(2, UTC), "x")):
        assert draft == waltz.Draft("x", event="waltz-timer", labels={**labels, label: "2000000"}, append_locks=locks)
    assert timer.cancel() == waltz.Draft(
        b"", event="waltz-timer-cancelled", labels={"key": str(key)}, write_locks=[of_timer], append_locks=[of_worker]
    )
    assert waltz.message("w", 1, key, "x") == waltz.Draft(
        "x", event="waltz-message", labels={**labels, "to": "1"}, append_locks=[of_worker]
    )


def test_a_time_that_never_comes_is_refused_and_a_past_one_means_now(client, until):
    timer, east = waltz.Timer("w", "t"), timezone(timedelta(hours=14))
    for delay in math.inf, math.nan, 10**400, timedelta.max, timedelta(days=1001 * 365):
        with pytest.raises(ValueError, match="1,000 years"):
            timer.after(delay)
    for time in datetime.max, datetime.max.replace(tzinfo=east), datetime.now() + timedelta(days=1001 * 365):
        with pytest.raises(ValueError, match="1,000 years"):
            timer.at(time)
    for schedule, wrong in (timer.after, None), (timer.after, "1"), (timer.at, None), (timer.at, 17):
        with pytest.raises(TypeError, match="a timer's"):
            schedule(wrong)

    @client.worker("w")
    def worker(job):
        job.append_group([waltz.Timer("w", job.key).after(timedelta(days=1000 * 365))])

    delays, times = (-1, -math.inf, -(10**400), timedelta.min), (datetime.min, datetime.min.replace(tzinfo=east))
    client.append_group(0, [waltz.Timer("w", f"after-{index}").after(one) for index, one in enumerate(delays)])
    client.append_group(0, [waltz.Timer("w", f"at-{index}").at(one) for index, one in enumerate(times)])
    until(lambda: len(data_of(client, "waltz-timer")) == 2 * (len(delays) + len(times)))


def test_wrong_options_are_refused(client):
    async def coroutine(job): ...

    client.worker("w", events=["a"])(print).close()
    numbers = {"concurrency": 0}, {"attempts": -1}, {"version": -1}
    for options in {"events": ["b"]}, {"events": "a"}, {"start": "now"}, *numbers:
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
            with pytest.raises(ValueError, match="version"):
                await client.worker("charge", events=["placed"], key="customer")(print)
            await client.append(0, "", event="placed")
            assert int((await anext(await client.feed(0, query=waltz.Match(events=["paid"])))).data) >= 3

    asyncio.run(asyncio.wait_for(main(), 60))


def test_gauges_show_parked_jobs_and_timers(client, until):
    client.append_group(0, [waltz.Draft("", event="placed"), waltz.Timer("w", "t").after(3600)])
    client.worker("w", events=["placed"], attempts=1, start="beginning")(lambda job: 1 / 0)
    registry = CollectorRegistry()
    registry.register(Collector(client))
    names = [f"waltz_client_worker_{name}" for name in ("backlog", "parked", "timers")]
    until(lambda: all(registry.get_sample_value(name, {"worker": "w", "partition": "0"}) == 1 for name in names))


def test_a_renamed_worker_has_to_say_where_it_starts(client):
    charged = []
    with contextlib.closing(client.worker("charge", events=["placed"])(lambda job: charged.append(job.data))):
        client.append(0, "old", event="placed")
        client.wait_for_jobs(timeout=60)
    with pytest.raises(ValueError, match=r"already has its events.*`start`"):
        client.worker("bill", events=["placed"])(lambda job: charged.append(job.data))
    client.worker("bill", events=["placed"], start="end")(lambda job: charged.append(job.data))
    client.append(0, "new", event="placed")
    client.worker("charge", events=["placed"])(lambda job: None)
    client.wait_for_jobs(timeout=60)
    assert charged == [b"old", b"new"]


def test_the_text_of_a_failure_stays_out_of_the_log(client):
    @client.worker("mail", events=["placed"], attempts=1)
    def mail(job):
        raise OSError("550 no such user: ada@example.com")

    client.append(0, "", event="placed")
    [failed] = client.wait_for_jobs(timeout=60, failures="return")
    assert "ada@example.com" in failed.error
    assert not [id for id in range(client.end_of(0) + 1) if b"ada@example.com" in client.fetch(0, id).data]


def test_a_job_has_its_exact_key_or_does_not_run(client):
    keys = []
    client.worker("credit", events=["paid"], key="k")(lambda job: keys.append(job.key))
    for data in r'{"x": NaN, "s": "\ud83d", "k": 12345678901234567890123}', '{"k": NaN}':
        client.append(0, data, event="paid")
    [parked] = client.wait_for_jobs(timeout=60, failures="return")
    assert (keys, parked.parked) == (["12345678901234567890123"], True)
    assert "its key can't be read" in parked.error
