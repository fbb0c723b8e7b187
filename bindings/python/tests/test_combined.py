"""Contexts, decisions on entities and jobs can each carry whatever a transaction can."""

import asyncio
import pickle
import queue
import sqlite3
import threading
import uuid

import pytest

import waltz

GOLD, FROZEN = waltz.Lock("plan", "gold"), waltz.Match(events=["frozen"])
FOLLOWERS = [waltz.Draft("", event="billed"), waltz.Timer("w", "t").after(600), waltz.message("w", 1, "m", "")]
FOLLOWING_EVENTS = ["billed", "waltz-timer", "waltz-message"]


class Account(waltz.Entity):
    kind = "account"

    def __init__(self):
        self.balance = 0

    def apply(self, change):
        self.balance += change


@pytest.fixture
def accounts(client):
    return client.entities(Account, 1)


def deposit(account):
    return [5], account.balance + 5


def find(client, event):
    return client.history(0, waltz.Match(events=[event])).transactions


def tagged_group(client):
    """The events of the only transaction with the tag `GOLD`, and of the rest of its group."""
    group = client.history(0, waltz.Match(locks=[GOLD])).transactions
    assert [list(one.tags) for one in group] == [["plan=gold"]]
    while group[-1].group_continues:
        group.append(client.fetch(0, group[-1].id + 1))
    return [one.event for one in group]


@pytest.mark.parametrize("place", ["context", "job"])
def test_a_group_a_tag_a_timer_a_message_and_a_condition(client, place):
    runs = []

    def decide(decision):
        runs.append(decision.mark)
        if len(runs) == 1:
            client.append_once(0, "freeze", waltz.Draft("", event="frozen"))
        decision.append_group([waltz.Draft("", event="signed", tags=[GOLD]), *FOLLOWERS], unless=FROZEN)

    if place == "context":
        client.submit(0, decide)
    else:
        client.worker("w")(lambda job: None)
        client.worker("sign", events=["ordered"], start="beginning")(decide)
        client.append(0, "", event="ordered")
        client.wait_for_jobs()
    assert (len(runs), tagged_group(client)) == (2, ["signed", *FOLLOWING_EVENTS])


def test_a_named_context_commits_once_even_if_its_repeat_declines_or_raises(cluster, client):
    def pay(decision):
        decision.once("pay-17")
        decision.append("", event="paid")

    def refuse(decision):
        decision.once("pay-17")
        raise OverflowError("too little")

    async def pay_with_asyncio():
        async with await waltz.connect_async(cluster) as other:
            await other.submit(0, pay)

    with pytest.raises(OverflowError):
        client.submit(0, refuse)
    id = client.submit(0, pay).id
    for decide in pay, refuse, lambda decision: decision.once("pay-17"):
        with pytest.raises(waltz.Repeated) as repeated:
            client.submit(0, decide)
        assert pickle.loads(pickle.dumps(repeated.value)).id == id
    with pytest.raises(waltz.Repeated):
        asyncio.run(pay_with_asyncio())
    assert client.append_once(0, "pay-17", waltz.Draft("")) == (id, True)


def test_an_entity_decision_carries_a_group_a_tag_a_timer_and_a_message(client, accounts):
    def subscribe(account, attached):
        attached.tag(GOLD)
        attached.label("customer", "ada")
        attached.followed_by(*FOLLOWERS)
        return [5], "subscribed"

    assert accounts.decide_with("a", subscribe) == "subscribed"
    assert tagged_group(client) == ["account", *FOLLOWING_EVENTS]
    assert find(client, "account")[0].labels["customer"] == "ada"
    assert client.entities(Account, 1).read("a").balance == 5


def test_a_named_entity_decision_commits_once_even_if_its_repeat_raises(client, accounts):
    def withdraw(account, attached):
        attached.once("withdrawal-17")
        if account.balance < 5:
            raise OverflowError("too little")
        attached.followed_by(waltz.Timer("remind", "a").after(3600))
        return [-5], account.balance - 5

    with pytest.raises(OverflowError):
        accounts.decide_with("a", withdraw)
    accounts.decide("a", deposit)
    assert accounts.decide_with("a", withdraw) == 0
    with pytest.raises(waltz.Repeated) as repeated:
        accounts.decide_with("a", withdraw)
    assert [one.id for one in find(client, "waltz-timer")] == [repeated.value.id]
    assert accounts.changes(repeated.value.fetch()[0]) == [("a", -5)]


def test_a_condition_or_a_wrong_attachment_fails_only_its_own_entity_decision(cluster, client):
    before = client.end_of(0)
    frozen = client.append(0, "", event="frozen")
    kept = []
    attempts = [
        (lambda attached: None, 5),
        (lambda attached: attached.unless(FROZEN, at=before), waltz.Conflict),
        (lambda attached: attached.unless(FROZEN, at=frozen), 10),
        (lambda attached: attached.unless([], at=frozen), ValueError),
        (lambda attached: attached.tag(waltz.Lock("plan", 1.5)), TypeError),
        (lambda attached: attached.label("key.0", "b"), ValueError),
        (lambda attached: attached.followed_by("text"), TypeError),
        (lambda attached: attached.followed_by(waltz.Draft(bytes(2 << 20))), waltz.Refused),
        (kept.append, 15),
    ]

    def attaching(attach):
        def decide(account, other, attached):
            attach(attached)
            return [[5], []], account.balance + 5

        return decide

    async def main():
        async with await waltz.connect_async(cluster) as other:
            accounts = other.entities(Account, 1)
            calls = [accounts.decide_with(["a", "b"], attaching(attach)) for attach, _ in attempts]
            return await asyncio.gather(*calls, return_exceptions=True)

    results = [type(result) if isinstance(result, Exception) else result for result in asyncio.run(main())]
    assert results == [expected for _, expected in attempts]
    with pytest.raises(ValueError, match="has ended"):
        kept[-1].tag(GOLD)


def test_a_job_changes_an_entity_exactly_once(client, accounts):
    balances = []

    def credit(job):
        balance = accounts.within(job).decide(job.key, deposit)
        job.append(str(balance), event="credited")

    @client.worker("credit", events=["paid"], key="account")
    def credit_with_a_rival(job):
        credit(job)
        if not balances:
            balances.append(accounts.decide("a", deposit, request="rival"))

    client.append(0, '{"account": "a"}', event="paid")
    client.wait_for_jobs()
    assert (balances, accounts.read("a").balance) == ([5], 10)
    assert [one.data for one in find(client, "credited")] == [b"10"]


def test_jobs_with_the_same_request_name_have_one_result(cluster):
    async def main():
        async with await waltz.connect_async(cluster) as client:
            accounts = client.entities(Account, 1)

            async def credit(job):
                job.once("payment-17")
                await accounts.within(job).decide("a", deposit)

            await client.worker("credit", events=["paid"])(credit)
            await client.append_group(0, [waltz.Draft("", event="paid")] * 3)
            await client.wait_for_jobs()
            assert (await accounts.read("a")).balance == 5

    asyncio.run(main())


def test_a_job_of_another_partition_is_told_to_send_a_message(client, accounts):
    client.worker("credit", events=["paid"])(lambda job: accounts.within(job).decide("a", deposit))
    client.append(1, "", event="paid")
    with pytest.raises(waltz.Refused, match="send a message to partition p0"):
        client.wait_for_jobs()


def test_the_job_of_an_entity_transaction_has_all_of_its_changes(client, accounts):
    jobs = []
    client.worker("mail", events=["account"], key="key.0")(lambda job: jobs.append((job.key, job.json())))
    accounts.decide_together(["a", "b"], lambda *_: ([[2**70, -5], [5]], None))
    client.wait_for_jobs()
    assert jobs == [("a", [{"key": "a", "change": 2**70}, {"key": "a", "change": -5}, {"key": "b", "change": 5}])]


def test_a_transaction_that_says_it_is_not_a_change_does_not_block_its_entity(client, accounts):
    lock = waltz.Lock("account", "a")
    id = client.append(0, "Dear Ada", event="mailed", append_locks=[lock], labels={"waltz-changes": "none"})
    assert (accounts.decide("a", deposit), accounts.changes(client.fetch(0, id))) == (5, [])
    client.append(0, "Dear Ada", event="mailed", append_locks=[lock], labels={"waltz-changes": "none"})
    assert accounts.read("a").balance == 5
    client.append(0, "Dear Ada", event="mailed", append_locks=[lock])
    with pytest.raises(waltz.Unreadable, match="waltz-changes=none"):
        accounts.read("a")


def test_an_erasure_follows_the_earlier_jobs_of_its_person(client, tmp_path):
    ended, other_has_run = queue.SimpleQueue(), threading.Event()

    @client.worker("crm", events=["exported", waltz.ERASED], key="person")
    def handle(job):
        if job.transaction.partition == 0:
            if job.key == "bo":
                other_has_run.set()
            else:
                assert job.transaction.event == waltz.ERASED or other_has_run.wait(20)
                ended.put((job.key, job.transaction.event))

    client.append(0, '{"person": "ada"}', event="exported")
    waltz.Vault(client, waltz.SqlKeyStore(lambda: sqlite3.connect(tmp_path / "keys"))).erase("ada")
    client.append(0, '{"person": "bo"}', event="exported")
    assert [ended.get(timeout=30) for _ in range(2)] == [("ada", "exported"), ("ada", waltz.ERASED)]


def test_layouts_keep_old_keys_in_their_partitions():
    layouts, key = waltz.Layouts([4, 16]), uuid.UUID(int=7)
    assert (layouts.newest, layouts.partition(1, "customer/7")) == (1, 9)
    assert layouts.partition(0, key) == waltz.partition_of(key, 4)
    assert layouts.candidates("customer/7") == [9, 2]
    with pytest.raises(ValueError, match="layout 2 is not known"):
        layouts.partition(2, key)
    for wrong in [], [4, 4], [-1]:
        with pytest.raises(ValueError, match=r"layout|partitions"):
            waltz.Layouts(wrong)
