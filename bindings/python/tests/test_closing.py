"""No way of ending a client loses appends silently."""

import asyncio
import gc
import sys

import pytest

import waltz

ACCOUNT = waltz.Lock("account", 7)


def append_many(client, count=5000):
    for number in range(count):
        client.append_nowait(0, str(number))


def leave_normally(cluster):
    with waltz.connect(cluster) as client:
        append_many(client)


def leave_by_exit(cluster):
    with pytest.raises(SystemExit), waltz.connect(cluster) as client:
        append_many(client)
        sys.exit()


def close(cluster):
    client = waltz.connect(cluster)
    append_many(client)
    client.close()


@pytest.mark.parametrize("end", [leave_normally, leave_by_exit, close])
def test_closing_waits_for_appends(cluster, client, end):
    end(cluster)
    assert client.end_of(0) == 4999


def test_a_client_that_is_forgotten_finishes_its_appends(cluster, client, until):
    append_many(waltz.connect(cluster))
    gc.collect()
    until(lambda: client.end_of(0) == 4999)


@pytest.mark.parametrize("ending", ["", "del client"])
def test_the_exit_of_the_interpreter_waits_for_appends(run_program, node, ending):
    source = f"""
        import waltz

        client = waltz.connect("{node}")
        for _ in range(5000):
            client.append_nowait(0, "x")
        client.append_nowait(99, "no such partition")
        {ending}
    """
    _, errors = run_program(source)
    assert "1 of the appends" in errors and "NotFound" in errors
    with waltz.connect(node) as client:
        assert client.end_of(0) == 4999


def test_failures_of_dropped_appends_are_logged_and_raised(cluster, caplog):
    with pytest.raises(waltz.AppendsFailed, match="150 of the appends") as raised, waltz.connect(cluster) as client:
        client.append(0, "open", append_locks=[ACCOUNT])
        for _ in range(150):
            client.append_nowait(0, "late", write_locks=[ACCOUNT], at=waltz.NOTHING)
        client.flush()
        assert "Conflict" in caplog.text
    assert (raised.value.count, [type(error) for error in raised.value.errors]) == (150, [waltz.Conflict] * 100)


def test_a_failure_that_was_seen_is_not_reported_and_one_that_can_still_be_seen_is_only_logged(cluster, caplog):
    with waltz.connect(cluster) as client:
        with pytest.raises(waltz.NotFound):
            client.append_nowait(98, "seen").result()
        held = client.append_nowait(99, "held")
    assert "1 of the appends" in caplog.text and "99" in caplog.text and "98" not in caplog.messages[0]
    with pytest.raises(waltz.NotFound):
        held.result()


def test_failed_appends_do_not_replace_the_exception_of_the_block(cluster, caplog):
    with pytest.raises(ZeroDivisionError), waltz.connect(cluster) as client:
        client.append_nowait(99, "x")
        raise ZeroDivisionError
    assert "NotFound" in caplog.text


def test_appends_that_cannot_finish_are_given_up_loudly(cluster):
    with pytest.raises(waltz.AppendsFailed) as raised, waltz.connect(cluster, close_timeout=0.2) as closing:
        closing.flush()
        cluster.suspend_feeds()
        closing.append_nowait(0, "x")
    assert raised.value.count == 1
    assert isinstance(raised.value.errors[0], waltz.InDoubt | waltz.Closed)


def test_closing_does_not_wait_for_a_partition_that_it_has_not_appended_to(cluster, client):
    class Stalled(waltz.Callbacks):
        def position(self, partition):
            return waltz.NOTHING

        def apply(self, transaction):
            if transaction.partition == 1:
                raise waltz.NotYetKnown("for a newer version")

    client.append(1, "x")
    with waltz.connect(cluster, callbacks=Stalled(), close_timeout=3600, mount_timeout=3600) as service:
        pending = service.append_nowait(0, "x")
    assert pending.result() == 0


def test_an_append_after_closing_is_refused_at_once(client):
    client.close()
    with pytest.raises(waltz.Closed):
        client.append_nowait(0, "x")


def test_leaving_async_with_waits_for_the_appends_of_other_tasks(cluster):
    async def main():
        async with await waltz.connect_async(cluster) as client:
            tasks = [asyncio.create_task(client.append(0, "x")) for _ in range(1000)]
        return await asyncio.gather(*tasks)

    assert asyncio.run(main()) == list(range(1000))


def test_leaving_async_with_gives_up_after_the_timeout(cluster, caplog):
    async def main():
        async with await waltz.connect_async(cluster, close_timeout=0.1) as client:
            cluster.suspend_feeds()
            task = asyncio.create_task(client.append(0, "x"))
        with pytest.raises((waltz.InDoubt, waltz.Closed)):
            await task

    asyncio.run(main())
    assert "1 unfinished" in caplog.text


def test_another_loop_can_close_a_client_but_not_append(cluster, client):
    stranded = asyncio.run(waltz.connect_async(cluster))
    with pytest.raises(RuntimeError, match="belongs to the event loop"):
        asyncio.run(stranded.append(0, "x"))
    asyncio.run(stranded.close())
    assert client.append(0, "first") == 0
