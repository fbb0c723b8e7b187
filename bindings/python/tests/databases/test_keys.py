"""`SqlKeyStore`: its bulk statements and its connections."""

import contextlib
import gc
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy

import waltz


class Counted:
    """Counts the connections that a key store opens, and the operations that it performs."""

    def __init__(self, store, **options):
        self.opened, self.operations = 0, []
        self._store = store
        self.keys = waltz.SqlKeyStore(self._connect, **options)
        for name in "get", "insert", "update", "get_entries", "insert_entries":
            setattr(self.keys, name, self._noting(name, getattr(self.keys, name)))

    def _connect(self):
        self.opened += 1
        return self._store.connect()

    def _noting(self, name, operation):
        return lambda *arguments: self.operations.append(name) or operation(*arguments)

    def close(self):
        self.keys.close()


def test_a_thousand_persons_take_one_connection_and_a_few_statements(client, store):
    with contextlib.closing(Counted(store)) as counted:
        vault = waltz.Vault(client, counted.keys)
        vault.replay()
        counted.operations.clear()
        encrypted = vault.encrypt_many((str(person), f"to {person}") for person in range(1000))
        assert counted.operations == ["get_entries", "get_entries", "insert_entries"]
        counted.operations.clear()
        assert vault.decrypt_many(encrypted) == [f"to {person}".encode() for person in range(1000)]
        assert vault.decrypt(encrypted[7]) == b"to 7"
        assert (counted.operations, counted.opened) == (["get_entries"] * 2, 1)


def test_rival_bulk_calls_agree_on_each_key(client, store):
    with contextlib.closing(waltz.SqlKeyStore(store.connect)) as keys, ThreadPoolExecutor(4) as threads:
        vault = waltz.Vault(client, keys)
        batches = [[(str(person), "x") for person in range(first, first + 300)] for first in (0, 0, 100, 200)]
        encrypted = [text for texts in threads.map(vault.encrypt_many, batches) for text in texts]
        assert vault.decrypt_many(encrypted) == [b"x"] * 1200


def test_a_pooled_connection_sees_later_erasures(client, store):
    with contextlib.closing(Counted(store)) as counted, contextlib.closing(Counted(store)) as rival:
        vault = waltz.Vault(client, counted.keys)
        encrypted = vault.encrypt("p1", "ada")
        assert vault.decrypt(encrypted) == b"ada"
        waltz.Vault(client, rival.keys).erase("p1")
        assert vault.decrypt(encrypted) is None


def test_connections_are_replaced_after_a_restart_and_closed_with_the_store(postgres, until):
    keys = waltz.SqlKeyStore(postgres.connect)
    assert keys.get("a") is None
    postgres.end_sessions()
    assert keys.insert_entries([("a", "1")]) == 1
    assert keys.insert_entries([("a", "2"), ("b", "2")]) == 1
    assert keys.get_entries(["a", "b", "c"]) == {"a": "1", "b": "2"}
    assert postgres.sessions("state") == [("idle",)]
    del keys
    gc.collect()
    until(lambda: postgres.sessions() == [])


def test_connections_of_another_pool_are_returned_after_each_statement(sqlite):
    engine = sqlalchemy.create_engine(f"sqlite:///{sqlite.name}")
    keys = waltz.SqlKeyStore(engine.raw_connection)
    assert (keys.get("a"), engine.pool.checkedout()) == (None, 0)
    with pytest.raises(waltz.DatabaseError, match="is not known"):
        waltz.SqlKeyStore(engine.raw_connection, dialect="oracle").get("a")
    assert engine.pool.checkedout() == 0
    engine.dispose()

    counted = Counted(sqlite, pool_idle=0)
    counted.keys.get("a")
    assert counted.opened == 2
