"""Entities, with threads and with asyncio."""

import asyncio
import gc
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest

import waltz


class Account(waltz.Entity):
    kind = "account"

    def __init__(self):
        self.balance, self.applied = 0, 0

    def __eq__(self, other):
        return self.balance == other.balance

    __hash__ = object.__hash__

    def apply(self, change):
        self.balance += change["amount"]
        self.applied += 1

    def snapshot(self):
        return self.balance

    def restore(self, snapshot):
        self.balance = snapshot


def book(amount, **more):
    def decide(account):
        # This changes only the decision's own copy.
        account.balance += amount
        if account.balance < 0:
            raise OverflowError("too little")
        return [{"amount": amount, **more}], account.balance

    return decide


def transfer(giver, taker):
    return [[{"amount": -giver.balance}], [{"amount": giver.balance}]], giver.balance + taker.balance


def append_change(client, key, data):
    return client.append(0, data, event="account", append_locks=[waltz.Lock("account", key)], labels={"key.0": key})


def test_threads_of_two_instances_decide_in_one_order(cluster, client):
    with waltz.connect(cluster) as other, ThreadPoolExecutor(8) as pool:
        instances = [client.entities(Account, 4), other.entities(Account, 4)]
        balances = pool.map(lambda number: instances[number % 2].decide("a", book(1)), range(60))
        assert sorted(balances) == list(range(1, 61))
        with pytest.raises(OverflowError, match="too little"):
            instances[0].decide("a", book(-61))
        assert [accounts.read("a").balance for accounts in instances] == [60, 60]


def test_the_log_has_the_format_of_all_languages(client):
    accounts = client.entities(Account, 1)
    accounts.decide("a", book(5))
    assert accounts.decide_together(["a", "b"], transfer) == 5
    layout, _, last = client.feed(0, until_now=True)
    assert (last.event, last.labels) == ("account", {"key.0": "a", "key.1": "b"})
    assert [(it.header, it.data) for it in waltz.records(last.data)] == [(0, b'{"amount":-5}'), (1, b'{"amount":5}')]
    assert accounts.changes(last) == [("a", {"amount": -5}), ("b", {"amount": 5})]
    assert accounts.changes(layout) == []
    with pytest.raises(waltz.Refused, match="records 1 partitions"):
        client.entities(Account, 2).read("a")


def test_a_wrong_decision_appends_nothing(client):
    async def asynchronous(account):
        return [], None

    accounts = client.entities(Account, 1)
    for decide, error in [
        (book(float("nan")), ValueError),
        (lambda _: ([{"amount": 1}, {"unknown": 1}], None), ValueError),
        (lambda _: ({"amount": 1}, None), TypeError),
        (lambda _: [{"amount": 1}, {"amount": 2}], TypeError),
        (asynchronous, TypeError),
        (lambda _: ([], accounts.read("b")), waltz.WouldDeadlock),
    ]:
        with pytest.raises(error):
            accounts.decide("a", decide)
    for keys, error in [("ab", TypeError), (["a", "a"], ValueError), ([], ValueError), (["a", "b"], TypeError)]:
        with pytest.raises(error):
            accounts.decide_together(keys, lambda *_: ([[{"amount": 1}]], None))
    assert (accounts.read("a").balance, client.end_of(0)) == (0, -1)


def test_an_unreadable_transaction_is_repaired(client):
    accounts = client.entities(Account, 1)
    ids = [append_change(client, "a", f'{{"amount":{it}}}') for it in ("1", "NaN")]
    with pytest.raises(waltz.Unreadable) as blocked:
        accounts.read("a")
    assert (blocked.value.partition, blocked.value.id) == (0, ids[1])
    accounts.repair("a", ids[1], [{"amount": 2}], reason="a division by zero")
    assert accounts.read("a").balance == 3
    with pytest.raises(waltz.Refused, match="not blocked"):
        accounts.repair("a", ids[1], [], reason="again")


def test_loading_starts_at_a_snapshot(client):
    client.entities(Account, 1, snapshots=1).decide("a", book(7, note="x" * 300_000))
    client.flush()
    assert vars(client.entities(Account, 1, snapshots=1).read("a")) == {"balance": 7, "applied": 0}
    assert vars(client.entities(Account, 1, snapshots=2).read("a")) == {"balance": 7, "applied": 1}


def test_evicted_states_and_forgotten_handles_are_freed(client, until):
    alive = weakref.WeakSet()

    class Tracked(Account):
        def apply(self, change):
            alive.add(self)

    accounts = client.entities(Tracked, 1, capacity=2)
    for key in "abcdefgh":
        accounts.decide(key, book(1))
    until(lambda: len(alive) == 2)
    entity_type = weakref.ref(Tracked)
    del accounts, Tracked
    until(lambda: not alive)
    until(lambda: gc.collect() is not None and entity_type() is None)
    assert client.entities(Account, 1).read("a").balance == 1


def test_closing_leaves_a_sent_decision_in_doubt(cluster, client, until):
    accounts = client.entities(Account, 1)
    accounts.decide("a", book(1))
    cluster.suspend_feeds()
    with waltz.connect(cluster, partitions=[]) as observer, ThreadPoolExecutor(1) as pool:
        sent = pool.submit(accounts.decide, "a", book(1))
        until(lambda: len(observer.history(0, waltz.Match(events=["account"])).transactions) == 2)
        client.close()
        assert isinstance(sent.exception(), waltz.InDoubt)
    with pytest.raises(waltz.Closed):
        accounts.read("a")


def test_calls_end_at_their_timeout_and_say_whether_they_may_commit(cluster, client):
    accounts = client.entities(Account, 1)
    accounts.decide("a", book(1), timeout=60)
    client.set_partitions([])
    for call in [
        lambda: accounts.decide("a", book(10), timeout=0.05),
        lambda: accounts.decide_together(["a", "b"], transfer, timeout=0.05),
        lambda: accounts.decide_with("a", lambda account, _: book(10)(account), timeout=0.05),
        lambda: accounts.read("a", timeout=0.05),
        lambda: accounts.repair("a", 0, [], reason="", timeout=0.05),
    ]:
        with pytest.raises(waltz.TimedOut, match="nothing was appended"):
            call()
    client.set_partitions(None)
    assert accounts.read("a").balance == 1
    cluster.suspend_feeds()
    with pytest.raises(waltz.InDoubt):
        accounts.decide("a", book(100), timeout=1)
    cluster.resume_feeds()
    assert accounts.read("a").balance == 101


def test_a_decision_that_outlasts_its_timeout_is_not_appended(cluster):
    may_return = threading.Event()

    async def main():
        async with await waltz.connect_async(cluster) as client:
            accounts = client.entities(Account, 1)
            await accounts.decide("a", book(1))
            slow = accounts.decide("a", lambda _: ([{"amount": 10}], may_return.wait()), timeout=0.5)
            slow = asyncio.create_task(slow)
            patient = asyncio.create_task(accounts.decide("a", book(100)))
            with pytest.raises(waltz.TimedOut):
                await slow
            may_return.set()
            assert await patient == 101

    asyncio.run(main())


def test_tasks_decide_in_call_order_and_can_be_cancelled(cluster):
    may_return = threading.Event()

    async def main():
        async with await waltz.connect_async(cluster) as client:
            accounts = client.entities(Account, 1)
            blocking = asyncio.create_task(accounts.decide("a", lambda _: ([], may_return.wait())))
            cancelled, *others = [asyncio.create_task(accounts.decide("a", book(1))) for _ in range(51)]
            await asyncio.sleep(0)
            cancelled.cancel()
            await asyncio.wait([cancelled])
            may_return.set()
            assert await asyncio.gather(blocking, *others) == [True, *range(1, 51)]
            assert await client.end_of(0) <= 2, "the decisions share transactions"
            assert await accounts.decide_together(["a", "b"], transfer) == 50
            id = await append_change(client, "b", "?")
            await accounts.repair("b", id, [], reason="not JSON")
            assert (await accounts.read("b")).balance == 50

    asyncio.run(main())
