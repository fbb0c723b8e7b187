"""Workers that subscribe to changes of entities, end their exhausted jobs, or read no rows."""

import asyncio
import contextlib
import sqlite3
from dataclasses import dataclass, field, make_dataclass

import pytest

import waltz
import waltz.testing


@dataclass(frozen=True)
class Placed:
    cents: int


@dataclass(frozen=True)
class Paid:
    pass


@dataclass(frozen=True)
class Refunded:
    pass


@dataclass
class Order(waltz.Entity[Placed | Paid | Refunded]):
    kind = "order"
    changes: list[str] = field(default_factory=list)

    def apply(self, change: Placed | Paid | Refunded) -> None:
        self.changes.append(type(change).__name__)


NewPlaced = make_dataclass("Placed", [("cents", int), ("currency", str)], frozen=True)


@dataclass
class NewOrder(waltz.Entity[NewPlaced | Paid]):
    """The next release has added a field."""

    kind = "order"

    def apply(self, change) -> None:
        pass


class Provider:
    """Accepts 1 cent, declines 2, and is down for more."""

    def __init__(self):
        self.charges, self.voided = [], []

    def charge(self, cents, idempotency_key):
        self.charges.append((cents, idempotency_key))
        if cents > 1:
            raise waltz.FinalFailure("declined") if cents == 2 else ConnectionError()

    def void(self, idempotency_key):
        self.voided.append(idempotency_key)


@contextlib.contextmanager
def serving(cluster, tmp_path, read_model):
    database = waltz.Database(lambda: sqlite3.connect(tmp_path / "rows.db", check_same_thread=False), read_model)
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database) as client:
        yield client


def test_each_change_is_paid_or_refunded_once(client):
    orders, provider = client.entities(Order, 1), Provider()

    def charge(job: waltz.Job) -> None:
        provider.charge(job.change(Placed).cents, idempotency_key=job.id)
        orders.within(job).decide(job.key, lambda order: ([Paid()], None))

    def refund(job: waltz.Job, exhaustion: waltz.Exhaustion) -> None:
        if exhaustion.call_may_have_happened:
            provider.void(idempotency_key=job.id)
        orders.within(job).decide(job.key, lambda order: ([Refunded()], None))

    client.worker("charge", entities=orders, changes=[Placed], attempts=2, on_exhausted=refund)(charge)
    orders.decide_together(["a", "b"], lambda *_: ([[Placed(1), Placed(3), Placed(1)], [Placed(2)]], None))
    assert client.wait_for_jobs(failures="retry") == []
    assert orders.read("a").changes[3:] == ["Paid", "Refunded", "Paid"]
    assert orders.read("b").changes == ["Placed", "Refunded"]
    assert [cents for cents, _ in provider.charges] == [1, 3, 3, 1, 2]
    assert len({key for _, key in provider.charges}) == 4
    assert set(provider.voided) == {key for cents, key in provider.charges if cents > 1}


def test_coroutines_handle_changes_and_end_exhausted_jobs(cluster):
    async def charge(job):
        raise waltz.FinalFailure(job.change())

    async def refund(job, exhaustion):
        job.finish_with(lambda decision: decision.append(f"{job.key} {job.change().cents}", event="refunded"))

    async def main():
        async with await waltz.connect_async(cluster) as client:
            orders = client.entities(Order, 1)
            await client.worker("charge", entities=lambda _: orders, changes=[Placed], on_exhausted=refund)(charge)
            await orders.decide("a", lambda _: ([Placed(1), Paid(), Placed(2)], None))
            assert await client.wait_for_jobs(failures="retry") == []
            return await client.history(0, waltz.Match(events=["refunded"]))

    assert [one.data for one in asyncio.run(main()).transactions] == [b"a 1", b"a 2"]


@pytest.mark.parametrize("meets_it_in", ["its subscription", "its handler", "its final decision"])
def test_a_job_with_a_newer_change_uses_no_attempt_and_moves_to_the_newer_release(cluster, until, meets_it_in):
    paid = []

    def start(client, orders):
        def pay(job):
            def decide(_=None):
                orders.within(job).decide("17", lambda _: ([Paid()], None))
                paid.append((client, job.attempt))

            job.finish_with(decide) if meets_it_in == "its final decision" else decide()

        if meets_it_in == "its subscription":
            return client.worker("pay", entities=orders, changes=[Placed if client is old else NewPlaced])(pay)
        return client.worker("pay", events=["due"], attempts=1)(pay)

    with waltz.connect(cluster) as old, waltz.connect(cluster) as new:
        old_worker, new_orders = start(old, old.entities(Order, 1)), new.entities(NewOrder, 1)
        new_orders.decide("17", lambda _: ([NewPlaced(5, "EUR")], None))
        new.append(0, "", event="due")
        until(lambda: "can't read one of its changes" in old_worker.problems.get(0, ""))
        start(new, new_orders)
        new.wait_for_jobs()
        assert paid == [(new, 1)]


def test_a_worker_that_reads_no_rows_goes_on_while_the_read_model_is_stalled(cluster, tmp_path, until):
    def refuse(key, change, rows):
        raise OverflowError("the column is too small")

    with serving(cluster, tmp_path, waltz.ReadModel(Order, refuse)) as client:
        orders = client.entities(Order, 1)

        def pay(job):
            def decide(_=None):
                orders.within(job).decide(job.key, lambda _: ([Paid()], None))

            job.finish_with(decide) if job.key == "a" else decide()

        client.worker("pay", entities=orders, changes=[Placed], reads_rows=False)(pay)
        for key in "ab":
            orders.decide(key, lambda _: ([Placed(1)], None))
            until(lambda key=key: orders.read(key).changes == ["Placed", "Paid"])


def test_a_final_failure_is_logged_in_one_line(client, caplog, until):
    def charge(job):
        raise waltz.FinalFailure("the card\nis declined")

    client.worker("charge", events=["ordered"], on_exhausted=lambda job, exhaustion: None)(charge)
    client.append(0, "", event="ordered")
    client.wait_for_jobs(failures="retry")
    until(lambda: caplog.text)
    (line,) = caplog.text.splitlines()
    assert line.endswith("has failed finally: 'the card\\nis declined'")


def test_a_wrong_subscription_is_refused(cluster, client):
    orders = client.entities(Order, 1)
    for options, error in [
        ({"changes": [Placed]}, "needs the option `entities`"),
        ({"entities": Order}, "has to be a handle"),
        ({"entities": orders, "changes": Placed}, "list of one or more classes"),
        ({"entities": orders, "changes": []}, "list of one or more classes"),
        ({"entities": orders, "changes": [NewPlaced]}, "is no change of"),
        ({"on_exhausted": "refund"}, "has to be a function"),
    ]:
        with pytest.raises(TypeError, match=error):
            client.worker("w", **options)(print)
    with waltz.connect(cluster) as other, pytest.raises(TypeError, match="of the worker's client"):
        other.worker("w", entities=orders)(print)


def test_a_constructed_job_has_its_change():
    assert waltz.testing.job(change=Placed(1)).change(Placed) == Placed(1)
    with pytest.raises(TypeError, match="is a Placed, and no Paid"):
        waltz.testing.job(change=Placed(1)).change(Paid)
    with pytest.raises(TypeError, match="is no change"):
        waltz.testing.job().change()
