"""Encrypts personal data with a key for each person, so that destroying the key erases it (crypto-shredding)."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Protocol

from .._errors import WaltzError, failure_of
from .._execution.caller import before_decrypt
from .._support.functions import finished
from .._values import Data
from .connection import Connection
from .entity_worker import EntityWorker

ERASED = "waltz-erased"
"""The event that `Vault.erase` appends to every partition. Its data is the person's id."""


class KeyStore(Protocol):
    """Durable storage for the keys of logs, outside those logs. Names and values are up to 80 ASCII characters.

    A read must see all completed writes, and a write must be durable when it returns. Any thread may call.
    """

    def get(self, name: str) -> str | None:
        """Returns an entry's value."""

    def insert(self, name: str, value: str) -> None:
        """Adds an entry. If the name exists, this must leave it unchanged, and may raise an exception."""

    def update(self, name: str, value: str) -> None:
        """Overwrites an existing entry."""


class BulkKeyStore(KeyStore, Protocol):
    """A key store that serves a bulk call of the vault with few operations. Other stores get one for each entry."""

    def get_entries(self, names: Sequence[str]) -> Mapping[str, str]:
        """Returns the entries that exist among about 1,000 names or fewer, read from one snapshot or in this order."""

    def insert_entries(self, entries: Sequence[Sequence[str]]) -> int:
        """Adds up to 1,000 pairs of a name and a value. If a name exists, this must leave it unchanged, and may raise.

        Returns how many entries it has added, or 0 if it can't tell. Unless that is all, the vault reads them back.
        """


def _has_bulk_operations(keys: KeyStore) -> bool:
    """Inherited bulk methods don't count if they would bypass an override of `get` or `insert`, which may wrap keys."""
    owners = [getattr(owner, "__dict__", {}) for owner in (keys, *type(keys).__mro__)]

    def replaces(bulk: str, single: str) -> bool:
        return next((bulk in names for names in owners if bulk in names or single in names), False)

    return replaces("get_entries", "get") and replaces("insert_entries", "insert")


def _listed[T](values: Iterable[T]) -> list[T]:
    if isinstance(values, str | bytes | bytearray | memoryview):
        raise TypeError(f"a bulk call takes an iterable of values, not one {type(values).__name__}")
    return list(values)


class Vault:
    """Encrypts, decrypts and erases personal data. A person's id stays readable in the log, so use a random one."""

    def __init__(self, client: Connection, keys: KeyStore) -> None:
        self._client = client
        self._keys = keys
        self._has_bulk_operations = _has_bulk_operations(keys)

    def encrypt(self, person: str, value: Data) -> str:
        """Returns ASCII text for a JSON field. Raises `Refused` if the person was erased."""
        encrypted: str = self._call("encrypt", person, value)
        return encrypted

    def encrypt_many(self, values: Iterable[tuple[str, Data | None]]) -> list[str | None]:
        """Encrypts pairs of a person and a value, with shared lookups. `None` and an erased person give `None`."""
        encrypted: list[str | None] = self._call("encrypt_many", _listed(values))
        return encrypted

    def decrypt(self, encrypted: str) -> bytes | None:
        """Returns `None` if the person was erased. Raises `ValueError` if the text was changed or its key is lost."""
        value: bytes | None = self._decrypt("decrypt", encrypted)
        return value

    def decrypt_many(self, encrypted: Iterable[str | None]) -> list[bytes | None]:
        """Like `decrypt` for each text, with one lookup for each 1,000. `None` gives `None`."""
        values: list[bytes | None] = self._decrypt("decrypt_many", _listed(encrypted))
        return values

    def blind(self, value: Data) -> str:
        """Returns a keyed hash for use as the key of a lock. Without the key store, nobody can confirm a guess."""
        blinded: str = self._call("blind", value)
        return blinded

    def blind_many(self, values: Iterable[Data]) -> list[str]:
        """Like `blind` for each value, with one read of the key store."""
        blinded: list[str] = self._call("blind_many", _listed(values))
        return blinded

    def erase(self, person: str) -> None:
        """Destroys a person's key, and appends `ERASED` to every partition. After an error, call it again."""
        self._refuse_in_callback()
        self._call("erase", person)

    def replay(self) -> int:
        """Applies the log's erasures to a restored key store now. Returns the mark of partition 0 that it reached."""
        mark: int = self._call("replay")
        return mark

    def _refuse_in_callback(self) -> None:
        for partition in range(self._client.partitions):
            self._client._deadlocks.before_applied(partition)

    def _decrypt(self, *arguments: object) -> Any:
        before_decrypt()
        EntityWorker.before_decrypt()
        return self._call(*arguments)

    def _call(self, *arguments: object) -> Any:
        call = self._client._native.ask("vault", self._has_bulk_operations, *arguments)
        cause = None
        try:
            while (step := call.ask("next"))[0] != "done":
                try:
                    call.ask("answer", self._perform(*step))
                except Exception as error:
                    cause = error
                    call.ask("fail", failure_of(error)[1])
        except WaltzError as error:
            raise error from cause
        return step[1]

    def _perform(self, operation: str, *arguments: object) -> object:
        result: Any = finished(getattr(self._keys, operation)(*arguments), operation)
        if operation == "get_entries":
            return list(result.items())
        return None if operation in ("insert", "update") else result


class AsyncVault:
    """Like `Vault`, for asyncio. The key store is synchronous, and runs in the loop's default executor."""

    def __init__(self, client: Connection, keys: KeyStore) -> None:
        self._vault = Vault(client, keys)

    async def encrypt(self, person: str, value: Data) -> str:
        return await asyncio.to_thread(self._vault.encrypt, person, value)

    async def encrypt_many(self, values: Iterable[tuple[str, Data | None]]) -> list[str | None]:
        return await asyncio.to_thread(self._vault.encrypt_many, _listed(values))

    async def decrypt(self, encrypted: str) -> bytes | None:
        return await asyncio.to_thread(self._vault.decrypt, encrypted)

    async def decrypt_many(self, encrypted: Iterable[str | None]) -> list[bytes | None]:
        return await asyncio.to_thread(self._vault.decrypt_many, _listed(encrypted))

    async def blind(self, value: Data) -> str:
        return await asyncio.to_thread(self._vault.blind, value)

    async def blind_many(self, values: Iterable[Data]) -> list[str]:
        return await asyncio.to_thread(self._vault.blind_many, _listed(values))

    async def erase(self, person: str) -> None:
        self._vault._refuse_in_callback()
        # An erasure waits for `apply`, which may need the default executor to decrypt.
        executor = ThreadPoolExecutor(1, "waltz-erase")
        try:
            await asyncio.get_running_loop().run_in_executor(executor, self._vault._call, "erase", person)
        finally:
            executor.shutdown(wait=False)

    async def replay(self) -> int:
        return await asyncio.to_thread(self._vault.replay)
