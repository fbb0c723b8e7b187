"""Every answer to a call on entities is one that it could have got alone, and every call gets its turn."""

import asyncio
import contextlib
import copy
import itertools
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import waltz
from waltz_testkit.proxy import Proxy

ADA = waltz.Lock("account", "ada")


class Overdraft(Exception):
    pass


class Account(waltz.Entity):
    kind = "account"
    balance = 0

    def apply(self, change):
        self.balance += change["amount"]
        if self.balance < 0:
            raise Overdraft(f"{-self.balance} too little")


def book(amount, **more):
    return lambda account: ([{"amount": amount, **more}], account.balance + amount)


def counted(decide, runs):
    def count_and_decide(*states):
        runs.append(None)
        return decide(*states)

    return count_and_decide


@contextlib.contextmanager
def kept_busy(accounts, callers):
    """Other threads deposit 1 after 1 into the account `ada`."""
    stop = threading.Event()

    def deposit():
        while not stop.is_set():
            accounts.decide("ada", book(1))

    accounts.decide("ada", book(1))
    with ThreadPoolExecutor(callers) as pool:
        depositing = [pool.submit(deposit) for _ in range(callers)]
        try:
            yield
        finally:
            stop.set()
        for it in depositing:
            it.result()


class Network(Proxy):
    """Counts a node's connections and the bytes that it sends. New connections are `distance` seconds away from it."""

    def __init__(self):
        self.distance = 0
        self.distances = {}
        self.replied = 0
        super().__init__("")

    def on_accept(self, connection):
        self.distances[connection] = self.distance

    def on_request(self, connection, received):
        time.sleep(self.distances[connection])
        return super().on_request(connection, received)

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


def test_apply_never_refuses_a_change_because_of_a_stale_state(node):
    with waltz.connect(node) as one, waltz.connect(node) as other:
        depositing, withdrawing = one.entities(Account, 1), other.entities(Account, 1)
        for _ in range(60):
            depositing.decide("ada", book(5))
            assert withdrawing.decide("ada", book(-5)) == 0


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


@pytest.mark.parametrize(("thinking", "distance"), [(0.03, 0), (0, 0.03)], ids=["slow", "distant"])
def test_a_slow_or_distant_instance_gets_its_turn(network, thinking, distance):
    runs = []

    def deposit(account):
        assert len(runs) < 30, "the decision keeps losing"
        time.sleep(thinking)
        return book(1000)(account)

    with waltz.connect(network.address) as rival, kept_busy(rival.entities(Account, 1), 1):
        network.distance = distance
        with waltz.connect(network.address) as client:
            assert client.entities(Account, 1).decide("ada", counted(deposit, runs)) > 1000


def test_jobs_get_their_turn_on_a_busy_entity(node, until):
    runs = []
    with waltz.connect(node) as client:
        accounts = client.entities(Account, 1)

        @client.worker("credit", events=["paid"])
        def credit(job):
            accounts.within(job).decide("ada", counted(book(10**9), runs))

        with kept_busy(accounts, 4):
            for _ in range(10):
                client.append(0, "", event="paid")
            until(lambda: accounts.read("ada").balance > 10**10 or len(runs) > 50)
        assert len(runs) <= 50, "the jobs keep losing"
        client.wait_for_jobs()
        assert accounts.read("ada").balance // 10**9 == 10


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
        client.append(0, it, append_locks=[waltz.Lock("nest", "a")], labels={"key.0": "a"}) for it in ("1", change, "1")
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


def test_a_tag_is_no_change_and_a_bare_lock_blocks_the_entity(client):
    cached = client.entities(Account, 1)
    cached.decide("ada", book(1))
    tagged = client.append(0, '{"amount": 500}', event="offered", tags=[ADA])
    assert [it.read("ada").balance for it in (cached, client.entities(Account, 1))] == [1, 1]
    assert cached.changes(client.fetch(0, tagged)) == []
    bare = client.append(0, '{"amount": 500}', event="offered", append_locks=[ADA])
    for accounts in cached, client.entities(Account, 1):
        with pytest.raises(waltz.Unreadable, match="label key") as blocked:
            accounts.read("ada")
        assert blocked.value.id == bare
    cached.repair("ada", bare, [], reason="only an offer")
    assert cached.read("ada").balance == 1


def test_a_tag_before_the_first_decision_keeps_its_meaning(client):
    client.append(0, '{"amount": 500}', event="offered", tags=[ADA])
    assert client.entities(Account, 1).decide("ada", book(1)) == 501
    assert client.entities(Account, 1).read("ada").balance == 501


def test_a_round_beyond_the_record_limit_is_split(start_node):
    async def main(address):
        async with await waltz.connect_async(address) as client:
            accounts = client.entities(Account, 1)
            sizes = [1000] * 100 + [70_000] + [1000] * 100
            calls = [accounts.decide("ada", book(1, note="x" * size)) for size in sizes]
            balances = await asyncio.gather(*calls, return_exceptions=True)
            assert isinstance(balances.pop(100), waltz.Refused)
            assert balances == list(range(1, 201))
            assert await client.end_of(0) < 50, "the decisions still share transactions"

    with start_node("--partitions=1", "--max-record=65536") as address:
        asyncio.run(main(address))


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


@pytest.mark.parametrize("callers", [20, 600])
def test_reads_among_refusals_by_apply_run_a_constant_number_of_times(cluster, callers):
    runs = []
    decisions = [counted(it, runs) for it in (lambda account: ([], account.balance), book(-5))]

    async def main():
        async with await waltz.connect_async(cluster) as client:
            accounts = client.entities(Account, 1)
            await accounts.decide("ada", book(1))
            calls = [accounts.decide("ada", decisions[number % 2]) for number in range(callers)]
            return await asyncio.gather(*calls, return_exceptions=True)

    results = [type(it) if isinstance(it, Exception) else it for it in asyncio.run(main())]
    assert results == [1, ValueError] * (callers // 2)
    assert len(runs) <= 2 * callers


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
            connections, replied = len(network.distances), network.replied
            keys = list(map(str, range(100)))
            assert await asyncio.gather(*(accounts.decide_with(key, deposit(key)) for key in keys)) == [1] * 100
            assert len(network.distances) - connections < 10
            assert (network.replied - replied) / len(keys) < 1000

    asyncio.run(main())
