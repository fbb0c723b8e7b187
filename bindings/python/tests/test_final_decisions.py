"""Handlers that end with a decision, without a database."""

import asyncio
import queue

import pytest

import waltz

ORDER = waltz.Lock("order", 17)


def results(client):
    found = client.history(0, waltz.Match(events=["paid", "refund-due"])).transactions
    return [(one.event, one.data.decode()) for one in found]


def test_a_final_decision_that_is_misused_or_raises_fails_the_attempt(client, caplog):
    decided = queue.Queue()

    def charge(job):
        job.finish_with(lambda _: 1 / 0 if job.attempt == 3 else decided.put(job))
        if job.attempt == 1:
            job.append("", event="paid")
        elif job.attempt == 2:
            job.finish_with(print)

    client.append(0, "", event="ordered")
    worker = client.worker("charge", events=["ordered"], backoff=0.001, concurrency=1, start="beginning")(charge)
    job = decided.get(timeout=60)
    worker.close()
    client.wait_for_jobs(timeout=60)
    assert (job.attempt, results(client)) == (4, [])
    assert [one.exc_info[0] for one in caplog.records if one.exc_info] == [ValueError, ValueError, ZeroDivisionError]
    with pytest.raises(ValueError, match="has ended"):
        job.finish_with(print)


def test_only_the_final_coroutine_is_repeated(cluster, client):
    runs = []

    async def record(decision):
        runs.append("decision")
        if len(runs) == 2:
            await asyncio.to_thread(client.append, 0, "", event="expired", append_locks=[ORDER])
        decision.append("receipt", event="paid", write_locks=[ORDER])

    async def charge(job):
        runs.append("handler")
        job.finish_with(record)

    async def main():
        async with await waltz.connect_async(cluster) as service:
            await service.worker("charge", events=["ordered"], start="beginning")(charge)
            await service.wait_for_jobs(timeout=60)

    client.append(0, "", event="ordered")
    asyncio.run(main())
    assert (runs, results(client)) == (["handler", "decision", "decision"], [("paid", "receipt")])
