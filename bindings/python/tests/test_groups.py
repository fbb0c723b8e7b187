"""Atomic groups, tags, colliding keys and request names."""

import asyncio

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


def test_colliding_keys_have_separate_histories(client):
    locks = [Lock("account", key) for key in ("grZmANE-wUM2K08uPi1M", "grZmNED-9576N8sU9hx7")]
    assert locks[0].id == locks[1].id
    client.append(0, "", append_locks=locks[:1])
    client.append_nowait(0, "", tags=locks[1:]).result()
    assert [[one.id for one in client.history(0, Match(locks=[lock])).transactions] for lock in locks] == [[0], [1]]


def test_a_tagged_read_lock_stays_a_read_lock_beside_a_colliding_key(client):
    locks = [Lock("account", key) for key in ("grZmANE-wUM2K08uPi1M", "grZmNED-9576N8sU9hx7")]
    stored = client.fetch(0, client.append(0, "", read_locks=locks, tags=locks, at=-1))
    assert ([kind for kind, _ in stored.locks], len(stored.tags)) == (["read", "read"], 2)


def test_a_named_request_is_appended_once(cluster, client):
    async def repeat():
        async with await waltz.connect_async(cluster) as other:
            assert await other.append_group(0, [Draft("a"), Draft("b")]) == 2
            return await other.append_once(0, "payment-1", Draft("25", write_locks=[ORDER]))

    assert client.append_once(0, "payment-1", Draft("25", write_locks=[ORDER])) == (0, False)
    assert asyncio.run(repeat()) == (0, True)
