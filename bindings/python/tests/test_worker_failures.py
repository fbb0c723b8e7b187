"""Workers whose processes are replaced or broken, and failures that handlers or tests intend."""

import asyncio
import queue
import threading

import pytest

import waltz


def test_a_close_that_gives_up_a_job_hands_it_over_at_once(cluster, client):
    attempts, finish = queue.Queue(), threading.Event()
    # After a crash, the next process would wait for half of this lease.
    options = {"events": ["placed"], "start": "beginning", "timeout": 3600, "lease": 3600}

    def blocking(job):
        attempts.put(job.attempt)
        finish.wait()

    async def coroutine(job):
        attempts.put(job.attempt)
        await asyncio.Event().wait()

    async def deploy_async():
        async with await waltz.connect_async(cluster) as service:
            worker = await service.worker("report", **options)(coroutine)
            assert await asyncio.to_thread(attempts.get, timeout=60) == 1
            await worker.close(0)

    client.append(0, "", event="placed")
    try:
        for _ in range(2):
            asyncio.run(deploy_async())
            with waltz.connect(cluster, close_timeout=0) as service:
                worker = service.worker("report", **options)(blocking)
                assert (attempts.get(timeout=60), worker.problems) == (1, {})
    finally:
        finish.set()


SHUTDOWN = """
    import asyncio, contextlib, signal, sys
    import waltz

    address, ending, closing = sys.argv[1:]
    jobs = []

    async def handle(job):
        jobs.append(job)
        if len(jobs) == 4:
            if ending == "cancel":
                for task in asyncio.all_tasks():
                    task.cancel()
            else:
                signal.raise_signal(signal.SIGTERM)
        await asyncio.Event().wait()

    async def main():
        if ending == "exit in the loop":
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, sys.exit)
        else:
            signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        client = await waltz.connect_async(address)
        async with client if closing == "closed" else contextlib.nullcontext():
            await client.worker("charge", events=["placed"], start="beginning", attempts=1, lease=3600)(handle)
            await asyncio.Event().wait()

    with contextlib.suppress(asyncio.CancelledError):
        asyncio.run(main())
"""


@pytest.mark.parametrize("closing", ["closed", "left open"])
@pytest.mark.parametrize("ending", ["cancel", "exit in the loop", "exit in a handler"])
def test_the_shutdown_of_an_event_loop_uses_up_no_attempt(node, run_program, ending, closing):
    with waltz.connect(node) as client:
        for _ in range(4):
            client.append(0, "", event="placed")
        run_program(SHUTDOWN, node, ending, closing)
        attempts = []
        # After a crash, this process would wait for the lease.
        client.worker("charge", events=["placed"], attempts=1, lease=3600, start="beginning")(
            lambda job: attempts.append(job.attempt)
        )
        client.wait_for_jobs(timeout=30)
        assert attempts == [1] * 4


def test_a_final_failure_parks_its_job_and_a_test_can_expect_failures(client):
    def decline(_):
        raise waltz.FinalFailure("declined")

    @client.worker("charge", events=["placed"], key="case", backoff=3600)
    def charge(job):
        if job.key == "outage":
            raise OSError("unreachable")
        if job.key == "handler":
            decline(job)
        job.finish_with(decline)

    for case in "handler", "decision", "outage", "outage":
        client.append(0, "", event="placed", labels={"case": case})
    failed = client.wait_for_jobs(timeout=60, failures="return")
    assert [(job.key, job.attempts, job.parked, job.error.split()[-1]) for job in failed] == [
        ("handler", 1, True, "declined"),
        ("decision", 1, True, "declined"),
        ("outage", 1, False, "unreachable"),
    ]
    with pytest.raises(waltz.Refused, match="declined"):
        client.wait_for_jobs()
    with pytest.raises(ValueError, match="`failures`"):
        client.wait_for_jobs(failures="ignore")
