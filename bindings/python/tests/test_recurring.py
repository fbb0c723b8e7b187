"""Recurring jobs. `docs/guide-recurring.md` shows parts of this file."""

import contextlib
import subprocess
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

import pytest

import waltz

HOUR = timedelta(hours=1)


def next_month(time):
    later = time.replace(day=1) + timedelta(days=32)
    return later.replace(day=1, hour=0, minute=0, second=0, microsecond=0)


def declare(client, send_report):
    client.worker("report", events=["hourly"], start="end")(send_report)
    client.recur("hourly", timedelta(hours=1))
    client.recur("monthly", next_month)


def times_of(client, event):
    found = client.history(0, waltz.Match([event])).transactions
    return [datetime.fromisoformat(one.data.decode()) for one in found]


def deadlines(client, worker, after=waltz.NOTHING):
    found = client.history(0, waltz.Match(["waltz-timer"], [waltz.Lock("waltz-worker", worker)]), after=after)
    return [datetime.fromtimestamp(int(one.labels["at"]) / 1e6, timezone.utc) for one in found.transactions]


def test_instances_start_one_chain_and_make_up_for_an_outage_without_drift(cluster, client, until):
    reported = set()

    def send_report(job):
        reported.add(job.data)

    with contextlib.ExitStack() as stack, ThreadPoolExecutor() as pool:
        instances = [stack.enter_context(waltz.connect(cluster)) for _ in range(3)]
        list(pool.map(lambda instance: declare(instance, send_report), instances))
    first, *others = deadlines(client, "hourly")
    # The hour may have ended during the test.
    assert first not in others
    assert (first.minute, first.second, first.microsecond) == (0, 0, 0)

    cluster.advance_clock(5 * 3600)
    declare(client, send_report)
    until(lambda: len(reported) >= 5)
    assert times_of(client, "hourly")[:5] == [first + timedelta(hours=count) for count in range(5)]
    assert deadlines(client, "hourly").count(first) == 1


def test_a_parked_run_does_not_end_a_monthly_chain(cluster, client, until):
    runs = []
    client.worker("invoices", events=["monthly"], attempts=1)(lambda job: runs.append(job.data) or 1 / 0)
    cluster.advance_clock(400 * 86400)
    client.recur("monthly", next_month)
    until(lambda: len(runs) >= 13)
    times = times_of(client, "monthly")[:13]
    assert {(time.day, time.hour, time.minute, time.second, time.microsecond) for time in times} == {(1, 0, 0, 0, 0)}
    months = [12 * time.year + time.month for time in times]
    assert months == list(range(months[0], months[0] + 13))


def test_a_chain_starts_once_in_a_trimmed_log(node, waltz_program):
    def trim(to):
        command = [waltz_program, "admin", "partition", "trim", "--partition=0", f"--to={to}", "--yes"]
        subprocess.run([*command, f"--server={node}"], check=True, capture_output=True)

    timer, later = waltz.Timer("hourly", "next"), datetime(2500, 1, 1, tzinfo=timezone.utc)
    with waltz.connect(node) as client:
        trim(client.append(0, "old"))
        pending = client.append_group(0, [timer.at(later)])
        client.recur("hourly", HOUR)
        client.recur("other", lambda _: later)
        assert deadlines(client, "hourly", after=pending - 1) == [later]
        assert deadlines(client, "other", after=pending - 1) == [later]


@pytest.mark.parametrize("every", [timedelta(0), 60, lambda time: time, lambda _: datetime(2500, 1, 1)])
def test_a_schedule_that_cannot_advance_is_refused(client, every):
    with pytest.raises((TypeError, ValueError), match="schedule 'hourly'"):
        client.recur("hourly", every)
    assert client.end_of(0) == waltz.NOTHING
