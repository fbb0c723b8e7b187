"""Recurring jobs. `docs/guide-recurring.md` shows parts of this file."""

import contextlib
import subprocess
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

import waltz


def next_hour(time):
    return time.replace(minute=0, second=0, microsecond=0) + timedelta(hours=1)


def next_month(time):
    later = time.replace(day=1) + timedelta(days=32)
    return later.replace(day=1, hour=0, minute=0, second=0, microsecond=0)


def recur(client, name, following):
    timer = waltz.Timer(name, "next")

    @client.worker(name, concurrency=1)
    def tick(job):
        due = datetime.fromtimestamp(int(job.transaction.labels["at"]) / 1e6, timezone.utc)
        job.append_group([timer.at(following(due)), waltz.Draft(due.isoformat(), event=name)])

    start_once(client, timer, following(datetime.now(timezone.utc)))


def start_once(client, timer, first):
    query = waltz.Match(["waltz-timer"], [waltz.Lock("waltz-timer", f"{timer.worker}/{timer.key}")])
    after = waltz.NOTHING
    while True:
        try:
            found = client.history(0, query, after=after, newest_first=True, limit=1)
            if not found.transactions:
                client.append_group(0, [timer.at(first)], unless=query, at=found.mark)
            return
        except waltz.Trimmed as trimmed:
            after = trimmed.start
        except waltz.Conflict:
            continue


def declare(client, send_report):
    recur(client, "hourly", next_hour)
    recur(client, "monthly", next_month)
    client.worker("report", events=["hourly"], start="end")(send_report)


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

    cluster.advance_clock(5 * 3600)
    declare(client, send_report)
    until(lambda: len(reported) >= 5)
    assert times_of(client, "hourly")[:5] == [first + timedelta(hours=count) for count in range(5)]
    assert deadlines(client, "hourly").count(first) == 1


def test_a_parked_run_does_not_end_a_monthly_chain(cluster, client, until):
    runs = []
    client.worker("invoices", events=["monthly"], attempts=1)(lambda job: runs.append(job.data) or 1 / 0)
    recur(client, "monthly", next_month)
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

    timer, first = waltz.Timer("hourly", "next"), datetime(2020, 1, 1, tzinfo=timezone.utc)
    with waltz.connect(node) as client:
        trim(client.append(0, "old"))
        start_once(client, timer, first)
        assert deadlines(client, "hourly", after=0) == [first]

        overdue = client.append_group(0, [timer.at(next_hour(first))])
        trim(overdue - 1)
        start_once(client, timer, datetime.now(timezone.utc))
        assert deadlines(client, "hourly", after=overdue - 1) == [next_hour(first)]
