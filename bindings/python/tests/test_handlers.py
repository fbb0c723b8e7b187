"""Handlers that hang, kill their process, conflict, block the interpreter or raise awkward exceptions."""

import asyncio
import contextlib
import itertools
import logging
import subprocess
import sys
import textwrap
import threading
import time

import pytest
from prometheus_client import CollectorRegistry

import waltz
from waltz.prometheus import Collector

ACCOUNT = waltz.Lock("account", 7)


def data_of(client, event):
    return [one.data.decode() for one in client.history(0, waltz.Match(events=[event])).transactions]


def gauge(client, name):
    registry = CollectorRegistry()
    registry.register(Collector(client))
    return registry.get_sample_value(f"waltz_client_worker_{name}", {"worker": "w", "partition": "0"})


def place(client, orders):
    client.append_group(0, [waltz.Draft(str(order), event="placed") for order in orders])


def handler_threads():
    return sum(thread.name == "waltz-w" for thread in threading.enumerate())


def timeouts_in(caplog):
    """The log entries that report a timeout or the cancellation that follows it, except those about parking."""
    entries = [caplog.handler.format(record) for record in caplog.records if "parked" not in record.getMessage()]
    return [entry for entry in entries if "did not finish" in entry or "CancelledError" in entry]


@pytest.fixture
def release():
    """Ends the handlers that hang, at the latest when the test ends."""
    event = threading.Event()
    yield event
    event.set()


@pytest.mark.parametrize("concurrency", [1, 8])
def test_a_handler_that_hangs_is_parked_and_reported_while_other_jobs_finish(
    client, until, release, caplog, concurrency
):
    @client.worker("w", events=["placed"], concurrency=concurrency, timeout=1, backoff=0)
    def worker(job):
        if job.data == b"hang":
            release.wait()
        job.append(job.data, event="paid")

    place(client, ["hang", *range(10)])
    until(lambda: len(data_of(client, "paid")) == 10 and gauge(client, "parked") == 1)
    until(lambda: gauge(client, "stuck") == 2 and handler_threads() == concurrency + 2 and client.health.workers)
    health = client.health
    assert not health and list(health.workers) == ["w"] and health.workers["w"] in health.problem
    until(lambda: len(timeouts_in(caplog)) >= 2)

    release.set()
    until(lambda: gauge(client, "stuck") == 0 and handler_threads() == concurrency and client.health)
    place(client, ["last"])
    until(lambda: "last" in data_of(client, "paid"))
    assert "hang" not in data_of(client, "paid")


def test_closing_does_not_wait_for_a_stuck_thread_and_its_timeout_is_logged_once(client, until, release, caplog):
    worker = client.worker("w", events=["placed"], timeout=0.1, attempts=1)(lambda job: release.wait())
    place(client, ["hang"])
    until(lambda: gauge(client, "parked") == 1 and timeouts_in(caplog))
    worker.close()
    worker.wait()
    client.close()
    until(lambda: handler_threads() == 1)
    assert len(timeouts_in(caplog)) == 1


def test_at_most_64_stuck_threads_are_replaced(client, until, release):
    started = []

    @client.worker("w", events=["placed"], concurrency=32, timeout=0.02, attempts=1)
    def worker(job):
        started.append(job.id)
        release.wait()

    place(client, range(100))
    until(lambda: gauge(client, "stuck") >= 32 + 64)
    assert handler_threads() == len(started) == 32 + 64
    release.set()
    until(lambda: len(started) == 100 and handler_threads() == 32)


def test_a_coroutine_that_ignores_its_cancellation_is_replaced(cluster, client, until, caplog):
    async def main():
        release = asyncio.Event()
        async with await waltz.connect_async(cluster) as service:

            @service.worker("w", events=["placed"], concurrency=1, timeout=1, attempts=1)
            async def worker(job):
                if job.data == b"slow":
                    await release.wait()
                while job.data == b"deaf" and not release.is_set():
                    with contextlib.suppress(asyncio.CancelledError):
                        await release.wait()
                job.append(job.data, event="paid")

            await worker
            place(client, ["deaf", "slow", "quick"])
            try:
                await asyncio.to_thread(until, lambda: data_of(client, "paid") and gauge(service, "parked") == 2)
                await asyncio.to_thread(until, lambda: gauge(service, "stuck") == 1 and len(timeouts_in(caplog)) >= 2)
                await asyncio.to_thread(until, lambda: list(service.health.workers) == ["w"])
                await worker.close()
                assert len(timeouts_in(caplog)) == 2
            finally:
                release.set()

    asyncio.run(main())
    assert data_of(client, "paid") == ["quick"]


def test_a_job_that_kills_its_process_is_parked_and_no_other(node):
    source = f"""
        import os, signal, time, waltz
        from waltz.prometheus import Collector

        def parked():
            metrics = [one for one in Collector(client).collect() if one.name == "waltz_client_worker_parked"]
            return sum(sample.value for metric in metrics for sample in metric.samples)

        with waltz.connect("{node}", partitions=[0]) as client:
            @client.worker("w", events=["placed"], start="beginning", attempts=2, backoff=0, lease=0.5)
            def worker(job):
                if job.data == b"fatal":
                    os.kill(os.getpid(), signal.SIGKILL)
                job.append(job.data, event="paid")

            while parked() + len(client.history(0, waltz.Match(["paid"])).transactions) < 21:
                time.sleep(0.05)
    """
    with waltz.connect(node) as client:
        place(client, [*range(5), "fatal", *range(5, 20)])
        endings = (subprocess.run([sys.executable, "-I", "-c", textwrap.dedent(source)], timeout=60) for _ in range(8))
        assert any(ending.returncode == 0 for ending in endings), "the job still kills every process"
        assert sorted(map(int, data_of(client, "paid"))) == list(range(20))


def test_a_result_that_keeps_conflicting_fails_its_attempt(client, until):
    attempts = []

    @client.worker("w", events=["placed"], attempts=2, backoff=0.001, max_backoff=0.001)
    def worker(job):
        attempts.append(job.attempt)
        client.append_once(0, f"rival {len(attempts)}", waltz.Draft("rival", append_locks=[ACCOUNT]))
        job.append("", event="paid", write_locks=[ACCOUNT])

    place(client, [1])
    until(lambda: gauge(client, "parked") == 1)
    assert attempts == [1] * 16 + [2] * 16


def test_a_result_that_is_dropped_because_its_timer_was_cancelled_is_logged(client, until, release, caplog):
    started, timer = threading.Event(), waltz.Timer("w", "reservation")

    @client.worker("w")
    def worker(job):
        started.set()
        release.wait()
        job.append("", event="expired")

    client.append_group(0, [timer.after(0)])
    assert started.wait(60)
    client.append_group(0, [timer.cancel()])
    release.set()
    until(lambda: "cancelled" in caplog.text)
    worker.close()
    assert data_of(client, "expired") == []


BLOCKING_SERVICE = """
    import asyncio, ctypes, os, sys, time, waltz

    node, kind = sys.argv[1:]
    options = {"events": ["placed"], "start": "beginning", "lease": 1.5}

    class Database(waltz.Callbacks):
        def position(self, partition):
            return waltz.NOTHING

        def apply(self, transaction):
            pass

    class AsyncDatabase(Database):
        async def apply(self, transaction):
            pass

    def handle(job):
        if job.data == b"block":
            print("blocks", flush=True)
            # Calls through `PyDLL` keep the interpreter lock.
            (ctypes.PyDLL(None).sleep if kind == "interpreter" else time.sleep)(5)
        job.append(str(os.getpid()), event="paid" if job.data == b"block" else "greeted")

    async def serve():
        client = await waltz.connect_async(node, callbacks=AsyncDatabase(), partitions=[0])
        await client.worker("w", **options)(handle)
        await asyncio.Event().wait()

    if kind == "interpreter":
        waltz.connect(node, callbacks=Database(), partitions=[0]).worker("w", **options)(handle).wait()
    else:
        asyncio.run(serve())
"""


@pytest.mark.parametrize("blocked", ["interpreter", "loop"])
def test_a_handler_that_blocks_its_process_for_longer_than_the_lease_runs_once(node, until, blocked):
    command = [sys.executable, "-I", "-c", textwrap.dedent(BLOCKING_SERVICE), node, blocked]

    def both_have_had_jobs():
        place(client, ["hello"])
        time.sleep(0.05)
        return len(set(data_of(client, "greeted"))) == 2

    with waltz.connect(node) as client:
        processes = [subprocess.Popen(command, stdout=subprocess.PIPE, text=True) for _ in range(2)]
        try:
            until(both_have_had_jobs)
            place(client, ["block"])
            until(lambda: data_of(client, "paid"))
        finally:
            for process in processes:
                process.kill()
            outputs = [process.communicate()[0] for process in processes]
    assert "".join(outputs) == "blocks\n"


class Unprintable(Exception):
    def __str__(self):
        raise self.args[0]


class Blank(Exception):
    def __str__(self):
        return None


def awkward_errors():
    texts = [ValueError("\ud800"), ValueError("a\0b"), ValueError("é" * 2_000_000)]
    exits = [BaseException(), SystemExit(3), KeyboardInterrupt(), GeneratorExit(), asyncio.CancelledError()]
    return [Unprintable(RuntimeError()), Unprintable(SystemExit()), Blank(), StopIteration(), *texts, *exits]


def test_an_awkward_exception_fails_the_attempt_and_ends_no_thread(client, until):
    errors, threads = awkward_errors(), set()

    @client.worker("w", events=["placed"], concurrency=1, backoff=0)
    def worker(job):
        threads.add(threading.current_thread())
        if job.attempt == 1:
            raise errors[int(job.data)]
        job.append(str(job.attempt), event="paid")

    place(client, range(len(errors)))
    until(lambda: data_of(client, "paid") == ["2"] * len(errors))
    assert len(threads) == 1


def test_an_awkward_exception_of_a_coroutine_fails_the_attempt_and_does_not_stop_the_loop(cluster, client, until):
    errors = awkward_errors()

    async def main():
        async with await waltz.connect_async(cluster) as service:

            @service.worker("w", events=["placed"], start="beginning", concurrency=1, backoff=0)
            async def worker(job):
                await asyncio.sleep(0)
                if job.attempt == 1:
                    raise errors[int(job.data)]
                job.append(str(job.attempt), event="paid")

            await asyncio.to_thread(until, lambda: data_of(client, "paid") == ["2"] * len(errors))

    place(client, range(len(errors)))
    try:
        asyncio.run(main())
    except KeyboardInterrupt:
        pytest.fail("the handler's exception has stopped the loop")


def test_a_failing_logger_ends_no_thread(client, until, release, monkeypatch):
    entries, threads = [], set()

    def refuse(record):
        entries.append(record.getMessage())
        raise OSError("the log's disk is full")

    @client.worker("w", events=["placed"], concurrency=1, timeout=1, backoff=0)
    def worker(job):
        threads.add(threading.current_thread())
        if job.attempt == 1:
            raise ValueError
        release.wait()

    monkeypatch.setattr(logging.getLogger("waltz"), "filters", [refuse])
    place(client, [1])
    # The client's own thread passes on the first timeout, and survives to pass on the second.
    until(lambda: sum("did not finish" in entry for entry in entries) >= 2)
    assert len(threads) == 2


@pytest.mark.parametrize("step", ["enter", "labels", "exit"])
def test_a_failing_trace_hook_fails_the_attempt_and_ends_no_thread(client, until, monkeypatch, step):
    calls, threads = itertools.count(), set()

    def reach(place):
        if place == step and threading.current_thread().name == "waltz-w":
            threads.add(threading.current_thread())
            if next(calls) == 0:
                raise OSError("the tracer is broken")

    class Tracing:
        def current_labels(self):
            reach("labels")
            return {}

        @contextlib.contextmanager
        def running(self, worker, attempt, transaction):
            reach("enter")
            yield
            reach("exit")

    monkeypatch.setattr("waltz._support.tracing.active", Tracing())
    client.worker("w", events=["placed"], concurrency=1, backoff=0)(
        lambda job: job.append(str(job.attempt), event="paid")
    )
    place(client, [1])
    until(lambda: data_of(client, "paid"))
    assert (data_of(client, "paid"), len(threads)) == (["2"], 1)
