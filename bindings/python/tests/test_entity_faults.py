"""Every answer to a call on entities is one that it could have got alone."""

import asyncio
import contextlib
import copy
import itertools
import json
import threading

import pytest

import waltz
from waltz_testkit.proxy import Proxy


class Overdraft(Exception):
    pass


class Account(waltz.Entity):
    kind = "account"
    balance = 0

    def apply(self, change):
        self.balance += change["amount"]
        if self.balance < 0:
            raise Overdraft(f"{-self.balance} too little")


def book(amount):
    return lambda account: ([{"amount": amount}], account.balance + amount)


class Network(Proxy):
    """Counts a node's connections and the bytes that it sends."""

    def __init__(self):
        self.accepted = 0
        self.replied = 0
        super().__init__("")

    def on_accept(self, connection):
        self.accepted += 1

    def on_reply(self, connection, received):
        self.replied += len(received)
        super().on_reply(connection, received)


@pytest.fixture
def network(start_node):
    with contextlib.closing(Network()) as proxy:
        proxy.address = f"127.0.0.1:{proxy.port}"
        with start_node("--partitions=1", f"--advertise={proxy.address}") as address:
            proxy.server = "127.0.0.1", int(address.rpartition(":")[2])
            yield proxy


def test_a_refusal_by_apply_carries_its_exception(cluster, client):
    async def withdraw_with_asyncio():
        async with await waltz.connect_async(cluster) as other:
            await other.entities(Account, 1).decide("ada", book(-5))

    accounts = client.entities(Account, 1)
    for withdraw in lambda: accounts.decide("ada", book(-5)), lambda: asyncio.run(withdraw_with_asyncio()):
        with pytest.raises(ValueError, match="Overdraft: 5 too little") as refusal:
            withdraw()
        assert type(refusal.value.__cause__) is Overdraft
        assert "JSON" not in str(refusal.value)
    assert client.end_of(0) == -1


class Nest(waltz.Entity):
    """A number wraps the value in so many lists, and a list replaces it."""

    kind = "nest"
    value = None

    def apply(self, change):
        if isinstance(change, list):
            self.value = change
        else:
            for _ in range(change):
                self.value = [self.value]


class WithDeeperStack(Nest):
    """Its copies need a few frames more, as they may in another process."""

    def __deepcopy__(self, memo, frames=8):
        if frames:
            return self.__deepcopy__(memo, frames - 1)
        twin = WithDeeperStack()
        twin.value = copy.deepcopy(self.value)
        return twin


DEEP = "[" * 600 + "]" * 600


def depth(nest):
    value = nest.value
    for count in itertools.count():
        if not value:
            return count
        (value,) = value


@pytest.mark.parametrize("change", [json.loads(DEEP), 600], ids=["change", "result"])
def test_a_change_that_is_too_deep_is_not_committed(client, change):
    nests = client.entities(Nest, 1)
    with pytest.raises(ValueError, match=r"deep|depth"):
        nests.decide("a", lambda _: ([change], None))
    assert (nests.read("a").value, client.end_of(0)) == (None, -1)


@pytest.mark.parametrize("change", [DEEP, "600"], ids=["change", "result"])
def test_repair_cures_a_committed_change_that_is_too_deep(client, change):
    cached = client.entities(Nest, 1)
    cached.decide("a", lambda _: ([1], None))
    _, id, _ = (
        client.append(0, it, event="nest", append_locks=[waltz.Lock("nest", "a")], labels={"key.0": "a"})
        for it in ("1", change, "1")
    )
    for nests in cached, client.entities(Nest, 1):
        with pytest.raises(waltz.Unreadable) as blocked:
            nests.read("a")
        assert blocked.value.id == id
    cached.repair("a", id, [2], reason="too deep")
    assert [depth(nests.read("a")) for nests in (cached, client.entities(Nest, 1))] == [5, 5]


def test_a_state_that_deepens_step_by_step_stays_usable(cluster, client):
    nests = client.entities(Nest, 1)
    nests.decide("a", lambda _: ([450], None))
    with pytest.raises(ValueError, match=r"deep|depth"):
        for _ in range(100):
            committed = nests.decide("a", lambda nest: ([1], depth(nest) + 1))
    assert depth(nests.read("a")) == committed
    with waltz.connect(cluster) as other:
        assert depth(other.entities(WithDeeperStack, 1).read("a")) == committed
    nests.decide("a", lambda _: ([[]], None))
    assert nests.read("a").value == []


class Unprintable(BaseException):
    def __str__(self):
        raise Unprintable


@pytest.mark.parametrize("place", ["decide", "__init__", "apply", "__deepcopy__"])
def test_an_exception_that_cannot_be_printed_fails_only_its_call(client, place):
    broken = {place}

    def fail_in(name):
        if name in broken:
            raise Unprintable

    class Fragile(Account):
        def __init__(self):
            fail_in("__init__")

        def apply(self, change):
            fail_in("apply")
            super().apply(change)

        def __deepcopy__(self, memo):
            fail_in("__deepcopy__")
            twin = Fragile()
            twin.balance = self.balance
            return twin

    accounts = client.entities(Fragile, 1)
    with pytest.raises({"decide": Unprintable, "apply": ValueError}.get(place, waltz.WaltzError)) as failure:
        accounts.decide("ada", lambda account: fail_in("decide") or book(1)(account), timeout=10)
    assert place == "decide" or "Unprintable" in str(failure.value)
    broken.clear()
    assert accounts.decide("ada", book(1), timeout=10) == 1


def test_a_call_beyond_the_limit_is_refused_at_once(cluster):
    may_return = threading.Event()

    async def main():
        async with await waltz.connect_async(cluster, max_pending=10) as client:
            accounts = client.entities(Account, 1)
            calls = [accounts.decide("ada", lambda _: ([], may_return.wait(60))) for _ in range(30)]
            calls = list(map(asyncio.create_task, calls))
            await asyncio.wait(calls[-1:], timeout=10)
            was_refused_at_once = calls[-1].done()
            may_return.set()
            results = await asyncio.gather(*calls, return_exceptions=True)
            assert was_refused_at_once
            assert [it if it is True else type(it) for it in results] == [True] * 10 + [waltz.Unavailable] * 20

    asyncio.run(main())


@pytest.mark.parametrize("transactions", [150, 1000])
def test_named_decisions_do_not_scan_the_partition(network, transactions):
    def deposit(name):
        def decide(account, attached):
            attached.once(name)
            return book(1)(account)

        return decide

    async def main():
        async with await waltz.connect_async(network.address) as client:
            await client.append_group(0, [waltz.Draft("")] * transactions)
            accounts = client.entities(Account, 1)
            await accounts.decide_with("first", deposit("first"))
            connections, replied = network.accepted, network.replied
            keys = list(map(str, range(100)))
            assert await asyncio.gather(*(accounts.decide_with(key, deposit(key)) for key in keys)) == [1] * 100
            assert network.accepted - connections < 10
            assert (network.replied - replied) / len(keys) < 1000

    asyncio.run(main())
