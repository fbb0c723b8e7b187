import asyncio
import re
import shutil
import sqlite3
import subprocess
import zlib

import pytest

import waltz
from waltz.testing import MemoryKeyStore, TestCluster


def keys(path):
    return waltz.SqlKeyStore(lambda: sqlite3.connect(path))


def test_no_restore_brings_an_erased_person_back(client, tmp_path):
    vault = waltz.Vault(client, keys(tmp_path / "keys"))
    first, second = vault.encrypt("p1", "ä@example.com"), vault.encrypt("p2", b"\0")
    assert vault.decrypt(first).decode() == "ä@example.com"
    shutil.copy(tmp_path / "keys", tmp_path / "backup")
    vault.erase("p1")
    assert [(one.event, one.data) for one in client.feed(until_now=True)] == [(waltz.ERASED, b"p1")] * 4
    for store in "keys", "backup":
        restored = waltz.Vault(client, keys(tmp_path / store))
        assert (restored.decrypt(first), restored.decrypt(second)) == (None, b"\0")
        with pytest.raises(waltz.Refused, match="was erased"):
            restored.encrypt("p1", "again")


def test_an_erasure_fails_in_the_first_log_of_a_store_if_that_is_a_copy_of_another(client):
    store = MemoryKeyStore()
    with TestCluster() as other_cluster, waltz.connect(other_cluster) as other_client:
        copy, original = waltz.Vault(client, store), waltz.Vault(other_client, store)
        copy.encrypt("17", "a key in the default scope")
        client.append(2, secret := original.encrypt("17", "ada"))
        with pytest.raises(ValueError, match="was not erased") as refusal:
            copy.erase("17")
        store.update(*re.search(r"`(log\.\w+)` to `(.*?)`", str(refusal.value)).groups())
        copy.erase("17")
        assert original.decrypt(secret) is None


@pytest.mark.parametrize("case", ["compressed", "trimmed", "second log"])
def test_an_erasure_after_the_restore_of_a_backup_misses_no_key(client, node, waltz_program, tmp_path, case):
    def run(*arguments):
        subprocess.run([waltz_program, *arguments, "--partition=1", f"--server={node}"], check=True)

    store, file = MemoryKeyStore(), tmp_path / "data"
    if case == "second log":
        waltz.Vault(client, store).replay()
    subprocess.run([waltz_program, "admin", "log", "create", "copy", "--partitions=2", f"--server={node}"], check=True)
    with waltz.connect(node) as old, waltz.connect(node, log="copy") as new:
        original, copy = waltz.Vault(old, store), waltz.Vault(new, store)
        secret = original.encrypt("17", "ada")
        file.write_bytes(secret.encode() if case == "trimmed" else zlib.compress(secret.encode() * 2))
        # Like `waltz backup restore`, a client without a vault appends the original's transaction to the new log.
        for log in "default", "copy":
            run("append", f"--file={file}", f"--log={log}")
        new.append(1, copy.encrypt("17", "a key in the new scope"))
        if case == "trimmed":
            run("admin", "partition", "trim", "--to=0", "--yes", "--force", "--log=copy")
        with pytest.raises(ValueError, match="was not erased") as refusal:
            copy.erase("17")
        store.update(*re.search(r"`(log\.\w+)` to `(.*?)`", str(refusal.value)).groups())
        copy.erase("17")
        assert original.decrypt(secret) is None


def test_null_passes_through_bulk_calls(client):
    vault = waltz.Vault(client, MemoryKeyStore())
    encrypted = vault.encrypt_many([("a", None), ("b", ""), ("c", None), ("d", "x")])
    assert vault.decrypt_many(encrypted) == [None, b"", None, b"x"]
    for call, values in [
        (vault.encrypt_many, [("a", None), ("", "x")]),
        (vault.encrypt_many, [("a", None), (None, "x")]),
        (vault.decrypt_many, [None, "plain"]),
        (vault.blind_many, ["a", None]),
    ]:
        with pytest.raises(ValueError, match="index 1"):
            call(values)


def test_bulk_calls_work_with_a_store_that_has_only_single_operations(client):
    vault = waltz.Vault(client, MemoryKeyStore())
    encrypted = vault.encrypt_many((person, f"to {person}") for person in "aba")
    vault.erase("a")
    assert vault.decrypt_many(encrypted) == [None, b"to b", None]
    assert [text is None for text in vault.encrypt_many({"a": "", "c": b""}.items())] == [True, False]
    assert vault.blind_many(["a", b"b"]) == [vault.blind("a"), vault.blind("b")]
    assert vault.encrypt_many([]) == vault.decrypt_many([]) == vault.blind_many([]) == []
    with pytest.raises(ValueError, match="index 1"):
        vault.decrypt_many([encrypted[0], "plain"])
    with pytest.raises(ValueError, match="pair"):
        vault.encrypt_many(["ab"])
    with pytest.raises(TypeError, match="not one str"):
        vault.blind_many("ab")


def test_bulk_calls_do_not_bypass_the_methods_of_a_subclass(client, tmp_path):
    class Wrapping(waltz.SqlKeyStore):
        def get(self, name):
            value = super().get(name)
            return value and value[1:]

        def insert(self, name, value):
            super().insert(name, "!" + value)

        def update(self, name, value):
            super().update(name, "!" + value)

    vault = waltz.Vault(client, Wrapping(lambda: sqlite3.connect(tmp_path / "keys")))
    assert vault.decrypt_many(vault.encrypt_many([("a", "1"), ("b", "2")])) == [b"1", b"2"]
    assert keys(tmp_path / "keys").get("in-use") == "!yes"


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
            assert await vault.decrypt_many(await vault.encrypt_many([("p2", "other")])) == [b"other"]
            assert await vault.blind_many(["value"]) == [await vault.blind("value")]
            await vault.erase("p1")
            assert await vault.decrypt(secret) is None

    asyncio.run(main())
