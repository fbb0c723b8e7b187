import asyncio
import shutil
import sqlite3

import pytest

import waltz
from waltz.testing import TestCluster


def keys(path):
    return waltz.SqlKeyStore(lambda: sqlite3.connect(path))


def test_no_restore_brings_an_erased_person_back(client, tmp_path):
    vault = waltz.Vault(client, keys(tmp_path / "keys"))
    first, second = vault.encrypt("p1", "ä@example.com"), vault.encrypt("p2", b"\0")
    assert vault.decrypt(first).decode() == "ä@example.com"
    shutil.copy(tmp_path / "keys", tmp_path / "backup")
    vault.erase("p1")
    assert [(one.event, one.data) for one in client.feed(until_now=True)] == [(waltz.ERASED, b"p1")] * 4
    with TestCluster() as earlier, waltz.connect(earlier) as without_erasure:
        for log, store in (client, "keys"), (client, "backup"), (without_erasure, "keys"):
            restored = waltz.Vault(log, keys(tmp_path / store))
            assert (restored.decrypt(first), restored.decrypt(second)) == (None, b"\0")
            with pytest.raises(waltz.Refused, match="was erased"):
                restored.encrypt("p1", "again")


def test_damage_is_not_mistaken_for_an_erasure(client, tmp_path):
    vault, other = (waltz.Vault(client, keys(tmp_path / name)) for name in "ab")
    secret = vault.encrypt("p1", "value")
    assert secret != vault.encrypt("p1", "value")
    assert vault.blind("value") == vault.blind("value") != vault.blind("other")
    for call in lambda: other.blind("value"), lambda: other.encrypt("p2", "value"):
        with pytest.raises(ValueError, match="has used a vault before"):
            call()
    for damaged in "", "value", secret[:-4], secret + "AAAA":
        with pytest.raises(ValueError):
            vault.decrypt(damaged)
    with pytest.raises(ValueError, match="has no key"):
        other.decrypt(secret)
    with pytest.raises(waltz.Unavailable) as failed:
        waltz.Vault(client, keys(tmp_path / "missing" / "keys")).decrypt(secret)
    assert isinstance(failed.value.__cause__, sqlite3.OperationalError)


def test_asyncio(cluster, tmp_path):
    async def main():
        async with await waltz.connect_async(cluster) as client:
            vault = waltz.AsyncVault(client, keys(tmp_path / "keys"))
            secret = await vault.encrypt("p1", "value")
            assert await vault.decrypt(secret) == b"value"
            await vault.erase("p1")
            assert await vault.decrypt(secret) is None

    asyncio.run(main())
