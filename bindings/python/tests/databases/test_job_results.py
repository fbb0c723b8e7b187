"""Results of jobs that are tried, and handlers that end with a decision."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

import waltz
from waltz.prometheus import Collector

ORDER = waltz.Lock("order", 17)


def apply(transaction, rows):
    rows.execute("INSERT INTO events VALUES (?, ?)", [transaction.event, transaction.data.decode()])


@pytest.fixture(params=[False, True])
def database(request, sqlite):
    sqlite.execute("CREATE TABLE events (event TEXT, data TEXT CHECK (data <> 'bad'))")
    with contextlib.closing(waltz.Database(sqlite.connect, apply, trials=request.param, events=["*"])) as opened:
        yield opened


@pytest.fixture
def service(cluster, database):
    with waltz.connect(cluster, callbacks=database) as connected:
        yield connected


def results(client):
    found = client.history(0, waltz.Match(events=["paid", "refund-due"])).transactions
    return [(one.event, one.data.decode()) for one in found]


def discarded(client):
    (metric,) = (one for one in Collector(client).collect() if one.name == "waltz_client_discarded_results")
    return metric.samples[0].value


def test_a_charge_is_recorded_although_its_order_expires_during_the_final_decision(client, service, database):
    charges, reads = [], []

    def call_provider(order, idempotency_key):
        charges.append(idempotency_key)
        return "receipt"

    def is_expired(rows):
        reads.append(rows.execute("SELECT count(*) FROM events WHERE event = 'expired'").fetchone()[0])
        if len(reads) == 1:
            # A tried decision's own thread must not wait for an append.
            with ThreadPoolExecutor() as rival:
                rival.submit(client.append, 0, "", event="expired", append_locks=[ORDER]).result()
        return reads[-1]

    def charge(job):
        receipt = call_provider(job.data, idempotency_key=job.id)

        def record(decision):
            with database.snapshot(decision) as rows:
                event = "refund-due" if is_expired(rows) else "paid"
            decision.append(receipt, event=event, write_locks=[ORDER])

        job.finish_with(record)

    client.append(0, "", event="ordered")
    service.worker("charge", events=["ordered"], start="beginning")(charge)
    service.wait_for_jobs(timeout=60)
    assert (results(client), len(charges), discarded(service)) == ([("refund-due", "receipt")], 1, 0)


def test_a_result_with_a_conflict_is_logged_and_counted(client, service, caplog, until):
    expiries = []

    def charge(job):
        if not expiries:
            expiries.append(client.append_once(0, "expiry", waltz.Draft("", event="expired", append_locks=[ORDER])).id)
            job.append("receipt", event="paid", write_locks=[ORDER])

    client.append(0, "", event="ordered")
    service.worker("charge", events=["ordered"], start="beginning")(charge)
    service.wait_for_jobs(timeout=60)
    until(lambda: f"a result is discarded, because it conflicts with transaction {expiries[0]}" in caplog.text)
    assert (results(client), discarded(service)) == ([], 1)


@pytest.mark.parametrize("database", [True], indirect=True)
@pytest.mark.parametrize("is_final", [False, True])
def test_a_result_that_the_database_refuses_fails_its_attempt(client, service, is_final):
    def charge(job):
        if is_final:
            job.finish_with(lambda decision: decision.append("bad", event="paid"))
        else:
            job.append("bad", event="paid")

    client.append(0, "", event="ordered")
    service.worker("charge", events=["ordered"], start="beginning", attempts=1)(charge)
    with pytest.raises(waltz.Refused, match="CHECK constraint failed"):
        service.wait_for_jobs(timeout=60)
    assert service.submit(0, lambda decision: decision.append("good", event="paid")).applied
    assert (results(client), discarded(service)) == ([("paid", "good")], 1)
