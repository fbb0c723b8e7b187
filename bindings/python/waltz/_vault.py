"""Encrypts personal data with a key for each person, so that destroying the key erases it (crypto-shredding)."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Protocol

from ._connection import Connection
from ._errors import WaltzError, failure_of
from ._functions import finished
from ._values import Data

ERASED = "waltz-erased"
"""The event that `Vault.erase` appends to every partition. Its data is the person's id."""


class KeyStore(Protocol):
    """Durable storage for the keys of one log, outside that log. Names and values are up to 80 ASCII characters.

    A read must see all completed writes, and a write must be durable when it returns. Any thread may call.
    """

    def get(self, name: str) -> str | None:
        """Returns an entry's value."""

    def insert(self, name: str, value: str) -> None:
        """Adds an entry. If the name exists, this must leave it unchanged, and may raise an exception."""

    def update(self, name: str, value: str) -> None:
        """Overwrites an existing entry."""


class Vault:
    """Encrypts, decrypts and erases personal data. A person's id stays readable in the log, so use a random one."""

    def __init__(self, client: Connection, keys: KeyStore) -> None:
        self._client, self._keys = client, keys

    def encrypt(self, person: str, value: Data) -> str:
        """Returns ASCII text for a JSON field. Raises `Refused` if the person was erased."""
        encrypted: str = self._call("encrypt", person, value)
        return encrypted

    def decrypt(self, encrypted: str) -> bytes | None:
        """Returns `None` if the person was erased. Raises `ValueError` if the text was changed or its key is lost."""
        value: bytes | None = self._call("decrypt", encrypted)
        return value

    def blind(self, value: Data) -> str:
        """Returns a keyed hash for use as the key of a lock. Without the key store, nobody can confirm a guess."""
        blinded: str = self._call("blind", value)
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

    def _call(self, *arguments: object) -> Any:
        call, cause = self._client._native.ask("vault", *arguments), None
        try:
            while (step := call.ask("next"))[0] != "done":
                try:
                    value = finished(getattr(self._keys, step[0])(*step[1:]), step[0])
                    call.ask("answer", value if step[0] == "get" else None)
                except Exception as error:
                    cause = error
                    call.ask("fail", failure_of(error)[1])
        except WaltzError as error:
            raise error from cause
        return step[1]


class AsyncVault:
    """Like `Vault`, for asyncio. The key store is synchronous, and runs in the loop's default executor."""

    def __init__(self, client: Connection, keys: KeyStore) -> None:
        self._vault = Vault(client, keys)

    async def encrypt(self, person: str, value: Data) -> str:
        return await asyncio.to_thread(self._vault.encrypt, person, value)

    async def decrypt(self, encrypted: str) -> bytes | None:
        return await asyncio.to_thread(self._vault.decrypt, encrypted)

    async def blind(self, value: Data) -> str:
        return await asyncio.to_thread(self._vault.blind, value)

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
