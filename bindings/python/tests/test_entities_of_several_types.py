"""One decision changes entities of several types, and request names make its retries safe."""

import asyncio
import gc
import pickle
import threading
import weakref

import pytest

import waltz

from .market import Market, Order, Overdraft, Purchase, SoldOut, Wallet

LAMP = Purchase("17", "lamp", "ada")


@pytest.fixture
def market(client):
    opened = Market(client)
    opened.open()
    return opened


def totals(market):
    """The lamps that are sold, the seller's money, and how often order 17 is placed."""
    return market.client.decide(
        market.entities(LAMP),
        lambda lamp, _, seller, order: ([[]] * 4, (10**6 - lamp.stock, seller.cents, order.placements)),
    )


def pay(cents, value=None):
    return lambda _: ([{"cents": cents}], value)


def run_together(cluster, make_calls):
    """Lets the calls of a new asyncio client wait for the same round, and returns their results or exceptions."""
    is_running, may_return = threading.Event(), threading.Event()

    def hold_the_round(_):
        is_running.set()
        return [], may_return.wait(60)

    async def main():
        async with await waltz.connect_async(cluster) as client:
            market = Market(client)
            holding = asyncio.create_task(market.wallets.decide("seller", hold_the_round))
            await asyncio.to_thread(is_running.wait, 60)
            calls = asyncio.gather(*make_calls(market), return_exceptions=True)
            asyncio.get_running_loop().call_soon(may_return.set)
            await holding
            return await calls

    return asyncio.run(main())


def test_three_types_change_in_one_group_with_a_record_for_each(cluster, client, market):
    assert client.decide(list(market.entities(LAMP)), LAMP.checkout) == 10**6
    group = list(client.feed(0, until_now=True))[-3:]
    assert [(it.event, it.group_continues) for it in group] == [("listing", True), ("wallet", True), ("order", False)]
    assert [key for key, _ in market.wallets.changes(group[1])] == ["ada", "seller"]
    with waltz.connect(cluster) as other:
        assert totals(Market(other)) == (1, 3, 1)


def test_a_refusal_of_one_type_changes_no_other(client, market):
    end = client.end_of(0)
    poor = LAMP._replace(buyer="nobody")
    with pytest.raises(ValueError, match="3 cents are missing") as refusal:
        market.buy(poor)
    assert type(refusal.value.__cause__) is Overdraft
    with pytest.raises(SoldOut):
        market.buy(LAMP._replace(item="nothing"))
    assert (totals(market), client.end_of(0)) == ((0, 0, 0), end)
    assert market.buy(LAMP) == 10**6, "a refusal does not use up the name"


def test_wrong_entities_are_refused(cluster, client, market):
    ada, spread = market.wallets["ada"], client.entities(type("Spread", (Order,), {"kind": "spread"}), 4)
    elsewhere = next(spread[key] for key in "abcdefgh" if spread.partition(key) != 0)
    with waltz.connect(cluster) as other:
        for entities, error, message in [
            ([], ValueError, "at least one"),
            (ada, TypeError, "tuple or a list"),
            (["ada"], TypeError, "handle and key"),
            ([ada, ada], ValueError, "twice"),
            ([ada, client.entities(Wallet, 1)["ada"]], ValueError, "twice"),
            ([ada, elsewhere], ValueError, "different partitions"),
            ([ada, Market(other).orders["17"]], ValueError, "another client"),
            ([ada, market.orders["17"]], TypeError, "2 lists of changes"),
        ]:
            with pytest.raises(error, match=message):
                client.decide(entities, lambda *_: ([[]], None))
    with pytest.raises(TypeError, match="has to be a string"):
        market.orders[17]
    with pytest.raises(waltz.WouldDeadlock):
        client.decide([ada], lambda _: ([[]], market.orders.read("17")))


def test_a_job_checks_out_exactly_once(client, market):
    jobs = []

    @client.worker("checkout", events=["ordered"])
    def check_out(job):
        *others, _ = market.entities(LAMP)
        client.decide([*others, market.orders.within(job)["17"]], LAMP.checkout)
        jobs.append(job)
        if len(jobs) == 1:
            seller = waltz.Lock("wallet", "seller")
            rival = waltz.Draft('{"cents": 100}', event="wallet", append_locks=[seller], labels={"key.0": "seller"})
            client.append_once(0, "rival", rival)

    client.append(0, "", event="ordered")
    client.wait_for_jobs()
    assert (len(jobs), totals(market)) == (2, (1, 103, 1))


def test_a_decision_cannot_be_part_of_two_jobs(client, market):
    handles = []

    @client.worker("checkout", events=["ordered"], key="customer")
    def check_out(job):
        handles.append(market.orders.within(job))
        if len(handles) > 1:
            client.decide([handles[0]["17"], handles[1]["18"]], lambda *_: ([[], []], None))

    client.append_group(0, [waltz.Draft('{"customer": "ada"}', event="ordered")] * 2)
    with pytest.raises(waltz.Refused, match="only one job"):
        client.wait_for_jobs()


@pytest.mark.parametrize("answer", [None, {"serial": 2**70, "note": "größer"}])
def test_a_repeat_carries_the_stored_answer(cluster, market, answer):
    assert market.wallets.decide("seller", pay(5, answer), request="r", store_answer=True) == answer
    [repeat] = run_together(cluster, lambda it: [it.wallets.decide("seller", lambda _: 1 / 0, request="r")])
    for it in repeat, pickle.loads(pickle.dumps(repeat)):
        assert (type(it), it.has_answer, it.answer) == (waltz.Repeated, True, answer)
    assert market.wallets.read("seller").cents == 5


def test_every_form_of_decide_takes_a_request(cluster, client, market):
    def forms(it):
        change = [{"cents": 1}]
        return [
            lambda **named: it.wallets.decide("seller", lambda _: (change, 0), **named),
            lambda **named: it.wallets.decide_together(["seller"], lambda _: ([change], 1), **named),
            lambda **named: it.wallets.decide_with("seller", lambda *_: (change, 2), **named),
            lambda **named: it.client.decide([it.wallets["seller"]], lambda _: ([change], 3), **named),
            lambda **named: it.client.decide_with([it.wallets["seller"]], lambda _, attached: ([change], 4), **named),
        ]

    def call_all(it, prefix):
        named = {"fingerprint": "größer", "store_answer": True}
        return [form(request=f"{prefix}-{number}", **named) for number, form in enumerate(forms(it))]

    assert call_all(market, "blocking") == run_together(cluster, lambda it: call_all(it, "async")) == [0, 1, 2, 3, 4]
    for prefix in "blocking", "async":
        for number, form in enumerate(forms(market)):
            with pytest.raises(waltz.Repeated) as repeat:
                form(request=f"{prefix}-{number}", fingerprint="größer".encode())
            assert repeat.value.answer == number
            with pytest.raises(waltz.Refused, match="different request"):
                form(request=f"{prefix}-{number}", fingerprint="other")
    assert market.wallets.read("seller").cents == 10
    assert not any("größer" in str(it.labels) for it in client.feed(0, until_now=True))


def test_a_repeat_without_a_stored_answer_says_so(market):
    market.wallets.decide("seller", pay(5, "done"), request="r")
    with pytest.raises(waltz.Repeated) as repeat:
        market.wallets.decide("seller", pay(5), request="r", fingerprint="only the repeat has one", store_answer=True)
    assert not repeat.value.has_answer
    with pytest.raises(AttributeError, match="no stored answer"):
        _ = repeat.value.answer
    assert [market.wallets.changes(it) for it in repeat.value.fetch()] == [[("seller", {"cents": 5})]]


def test_a_wrong_request_appends_nothing(client, market):
    end = client.end_of(0)
    for value, named, error in [
        (None, {"store_answer": True}, ValueError),
        (None, {"fingerprint": "body"}, ValueError),
        (None, {"request": 17}, ValueError),
        (None, {"request": "r", "fingerprint": 17}, ValueError),
        ({1}, {"request": "r", "store_answer": True}, TypeError),
        (float("nan"), {"request": "r", "store_answer": True}, ValueError),
        ("x" * (2 << 20), {"request": "r", "store_answer": True}, (ValueError, waltz.Refused)),
    ]:
        with pytest.raises(error):
            market.wallets.decide("seller", pay(5, value), **named)
    assert client.end_of(0) == end


def test_decisions_with_timers_and_tags_share_a_round(cluster, client, market):
    def reserve(it, order):
        def decide(seller, _, attached):
            attached.tag(waltz.Lock("customer", order))
            attached.followed_by(waltz.Timer("expire", order).after(600))
            return [[{"cents": 1}], [{}]], (seller.cents, it.client.applied(0))

        return it.client.decide_with((it.wallets["seller"], it.orders[order]), decide)

    orders = list(map(str, range(20)))
    balances, marks = zip(*run_together(cluster, lambda it: [reserve(it, order) for order in orders]), strict=True)
    assert balances == tuple(range(20))
    assert len(set(marks)) <= 3, "each decision has waited for the commit of the one before"
    assert [it.labels["key"] for it in client.history(0, waltz.Match(["waltz-timer"])).transactions] == orders
    [tagged] = client.history(0, waltz.Match(locks=[waltz.Lock("customer", "7")])).transactions
    assert market.wallets.changes(tagged) == [("seller", {"cents": 1})]


def test_a_client_has_one_thread_for_entities_which_ends_when_it_is_forgotten(cluster, until):
    def threads():
        gc.collect()
        return [it for it in threading.enumerate() if it.name == "waltz-entities"]

    client = waltz.connect(cluster)
    assert threads() == []
    assert totals(Market(client)) == (10**6, 0, 0)
    assert len(threads()) == 1
    forgotten = weakref.ref(client)
    del client
    until(lambda: not threads() and forgotten() is None)
