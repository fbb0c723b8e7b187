"""Atomic groups, tags, colliding keys and request names."""

import asyncio
from functools import partial

import pytest

import waltz
from waltz import Draft, Lock, Match

ORDER = Lock("order", 17)


def test_a_group_is_appended_whole_or_not_at_all(client):
    group = [Draft("a", event="placed", tags=[Lock("user", "ada")]), Draft("b", write_locks=[ORDER], tags=[ORDER])]
    assert client.append_group(0, group, at=-1) == 1
    with pytest.raises(waltz.Conflict):
        client.append_group(0, group, at=-1)
    with pytest.raises(waltz.Conflict):
        client.append_group(0, [Draft("c")] * 2, unless=Match(["placed"]), at=-1)
    with pytest.raises(ValueError, match="at least one"):
        client.append_group(0, [])
    assert client.submit(0, lambda decision: decision.append_group(group)).id == 3
    found = [(one.tags, one.group_continues, one.locks[0][0]) for one in client.feed(0, until_now=True)]
    assert found == [(["user=ada"], True, "append"), (["order:17"], False, "write")] * 2


def test_a_tagged_read_lock_stays_a_read_lock_beside_a_colliding_key(client):
    locks = [Lock("account", key) for key in ("grZmANE-wUM2K08uPi1M", "grZmNED-9576N8sU9hx7")]
    stored = client.fetch(0, client.append(0, "", read_locks=locks, tags=locks, at=-1))
    assert ([kind for kind, _ in stored.locks], len(stored.tags)) == (["read", "read"], 2)


def test_a_named_request_is_appended_once(cluster, client):
    async def repeat():
        async with await waltz.connect_async(cluster) as other:
            assert await other.append_group(0, [Draft("a"), Draft("b")]) == 2
            return await other.append_once(0, "payment-1", Draft("25", write_locks=[ORDER]), at=-1)

    assert client.append_once(0, "payment-1", Draft("25", write_locks=[ORDER]), at=-1) == (0, False)
    assert asyncio.run(repeat()) == (0, True)


def test_a_named_group_is_appended_once_with_its_tag(client):
    transfer = [Draft("-25", event="debited", tags=[Lock("order", 17)]), Draft("25", event="credited")]
    client.append_once(0, "payment-1", transfer)
    assert client.append_once(0, "payment-1", transfer).repeated
    assert [one.tags for one in client.feed(0, until_now=True)] == [["order:17"], []]


def test_a_request_is_found_by_its_name(cluster, client):
    async def find(request):
        async with await waltz.connect_async(cluster) as other:
            return await other.find_request(0, request)

    assert client.find_request(0, "payment-1") is None
    client.append_once(0, "payment-1", [Draft("debit"), Draft("credit")])
    assert client.find_request(0, "payment-1") == asyncio.run(find("payment-1")) == 1


def test_every_append_takes_a_draft(cluster, client):
    lock = waltz.Lock("order", 17)
    draft = waltz.Draft("a", event="placed", header=3, labels={"by": "ada"}, append_locks=[lock], tags=[lock])

    async def append_with_asyncio(*arguments, **named):
        async with await waltz.connect_async(cluster) as other:
            return await other.append(*arguments, **named)

    for append in (
        lambda **more: client.append(0, draft, **more),
        lambda **more: client.append_nowait(0, draft, **more).result(),
        lambda **more: client.submit(0, lambda decision: decision.append(draft, **more)).id,
        lambda **more: asyncio.run(append_with_asyncio(0, draft, **more)),
    ):
        found = client.fetch(0, append())
        assert (found.data, found.event, found.header, found.labels) == (b"a", "placed", 3, {"by": "ada"})
        assert (found.locks, len(found.tags)) == ([("append", lock.id)], 1)
        for more in {"event": "other"}, {"write_locks": []}, {"header": 1}:
            with pytest.raises(TypeError, match="in the `Draft`"):
                append(**more)
    with pytest.raises(waltz.Conflict):
        client.append(0, draft, unless=waltz.Match(["placed"]), at=0)


def test_the_key_of_a_timer_or_message_can_be_a_number():
    assert waltz.Timer("expire", 17).after(1) == waltz.Timer("expire", "17").after(1)
    assert waltz.Timer("expire", 17).cancel() == waltz.Timer("expire", "17").cancel()
    assert waltz.message("credit", 1, 17, "") == waltz.message("credit", 1, "17", "")
    for key in True, 1.5, None:
        with pytest.raises(ValueError, match="key of a timer or message"):
            waltz.Timer("expire", key).cancel()


def test_a_repeat_leads_to_the_transactions_of_the_first_attempt(client):
    def place(decision, request, order):
        decision.once(request)
        decision.append_group([waltz.Draft(order, event="placed"), waltz.Timer("expire", order).after(60)])

    for request in "ab":
        client.submit(1, partial(place, request=request, order=request))
        with pytest.raises(waltz.Repeated, match=r"fetch\(\)") as repeated:
            client.submit(1, partial(place, request=request, order="other"))
        for placed, timer in repeated.value.fetch(), asyncio.run(repeated.value.fetch_async()):
            assert (placed.data.decode(), timer.id) == (request, repeated.value.id)
