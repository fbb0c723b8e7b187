"""Recurring jobs. `docs/guide-recurring.md` shows parts of this file."""

import asyncio
import contextlib
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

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
    return [datetime.fromtimestamp(int(one.labels["at"]) / 1e6, UTC) for one in found.transactions]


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
    client.recur("monthly", next_month)
    cluster.advance_clock(400 * 86400)
    until(lambda: len(runs) >= 13)
    times = times_of(client, "monthly")[:13]
    assert {(time.day, time.hour, time.minute, time.second, time.microsecond) for time in times} == {(1, 0, 0, 0, 0)}
    months = [12 * time.year + time.month for time in times]
    assert months == list(range(months[0], months[0] + 13))


def test_a_chain_starts_once_in_a_trimmed_log(node, waltz_program):
    def trim(to):
        command = [waltz_program, "admin", "partition", "trim", "--partition=0", f"--to={to}", "--yes"]
        subprocess.run([*command, f"--server={node}"], check=True, capture_output=True)

    timer, later = waltz.Timer("hourly", "next"), datetime(2500, 1, 1, tzinfo=UTC)
    with waltz.connect(node) as client:
        trim(client.append(0, "old"))
        pending = client.append_group(0, [timer.at(later)])
        client.recur("hourly", HOUR)
        client.recur("other", lambda _: later)
        assert set(deadlines(client, "hourly", after=pending - 1)) == {later}
        assert deadlines(client, "other", after=pending - 1) == [later]


@pytest.mark.parametrize("every", [timedelta(0), 60, lambda time: time, lambda _: datetime(2500, 1, 1)])
def test_a_schedule_that_cannot_advance_is_refused(client, every):
    with pytest.raises((TypeError, ValueError), match="schedule 'hourly'"):
        client.recur("hourly", every)
    assert client.end_of(0) == waltz.NOTHING


def next_hour(time):
    return time.replace(minute=0, second=0, microsecond=0) + HOUR


@pytest.mark.parametrize("hourly", [HOUR, "@hourly", next_hour])
def test_a_new_schedule_begins_at_the_time_of_the_cluster(cluster, client, hourly):
    cluster.advance_clock(7 * 86400)
    client.recur("report", hourly)
    assert deadlines(client, "report")[0] > datetime.now(UTC) + timedelta(days=6)


def declare_fee(client, charge_fee):
    client.worker("fee", events=["nightly"], start="end")(charge_fee)
    client.recur("nightly", "30 2 * * *", zone="Europe/Berlin")


@pytest.mark.parametrize(
    ("month", "expected"),
    [(3, ["03-28T01:00", "03-29T00:30"]), (10, ["10-31T00:30", "11-01T01:30"])],
)
def test_a_new_worker_gets_one_run_a_night_when_the_clocks_change(cluster, client, month, expected):
    noon = datetime(2100, month, 24 if month == 3 else 27, 12, tzinfo=UTC)
    cluster.advance_clock((noon - datetime.now(UTC)).total_seconds())
    client.recur("nightly", "30 2 * * *", zone=ZoneInfo("Europe/Berlin"))
    cluster.advance_clock(3 * 86400)
    client.wait_for_jobs()
    charged = set()
    declare_fee(client, lambda job: charged.add(job.data.decode()))
    cluster.advance_clock(2 * 86400)
    client.wait_for_jobs()
    assert charged == {f"2100-{time}:00+00:00" for time in expected}


@pytest.mark.parametrize("zone", ["UTC+2", timezone(2 * HOUR), timezone(2 * HOUR, "EET")])
def test_a_fixed_offset_is_ahead_of_utc_in_summer_and_winter(client, zone):
    for month in 1, 7:
        client.recur(f"yearly-{month}", f"0 6 1 {month} *", zone=zone)
        assert [deadline.hour for deadline in deadlines(client, f"yearly-{month}")] == [4]


def test_a_cancelled_timer_is_reported_and_a_delay_resumes_the_schedule(client, until, caplog):
    timer = waltz.Timer("rare", "next")
    client.recur("rare", timedelta(days=365 * 500))
    client.append_group(0, [timer.cancel()])
    until(lambda: "waltz schedule resume" in caplog.text)
    resumed = client.append_group(0, [timer.after(0)])
    client.wait_for_jobs()
    (run,) = client.history(0, waltz.Match(["rare"])).transactions
    assert run.data.decode() == client.fetch(0, resumed).time.isoformat()


def test_a_function_runs_in_the_event_loop_and_missed_runs_can_be_skipped(cluster, client):
    def following(time):
        asyncio.get_running_loop()
        return time + HOUR

    async def serve():
        async with await waltz.connect_async(cluster) as service:
            with pytest.raises(ZeroDivisionError):
                await service.recur("broken", lambda _: 1 / 0)
            await service.recur("hourly", following, make_up=False)
            cluster.advance_clock(5 * 3600)
            await service.wait_for_jobs()

    asyncio.run(serve())
    assert len(times_of(client, "hourly")) == 1


def test_commands_list_pause_trigger_and_resume(node, waltz_program):
    def command(*words):
        return subprocess.run([waltz_program, "schedule", *words, f"--server={node}"], capture_output=True, text=True)

    with waltz.connect(node) as client:
        client.recur("leap", "0 0 29 2 *", zone="Asia/Tokyo")
        assert "0 0 29 2 * in Asia/Tokyo" in command("list").stdout
        assert json.loads(command("pause", "leap", "--json").stdout)["state"] == "paused"
        assert command("trigger", "leap").stdout == "runs appended: 1\n"
        assert json.loads(command("resume", "leap", "--json").stdout)["next"].endswith("-02-28T15:00:00Z")
        assert len(times_of(client, "leap")) == 1
    assert "--yes" in command("remove", "leap").stderr
    assert 'no schedule "other"' in command("remove", "other", "--yes").stderr
