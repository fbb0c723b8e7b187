"""The client, callbacks and key store of one process, made from the setting `WALTZ` on first use."""

import threading
from collections.abc import Hashable
from typing import Any

from .._clients.blocking import Client, connect
from .._clients.entities import Entities
from .._clients.real_cluster import refuse_real_cluster_in_tests
from .._clients.vault import KeyStore
from .._native import Transaction
from .._sql.checks import Checks
from .._sql.keys import PooledKeyStore
from .._support.process import PerProcess
from ._database import Database
from ._keys import key_store
from ._settings import client_arguments, configured_database, configured_keys


class WatchedDatabase(Database):
    """Records the problems that end a management command."""

    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self.changed = threading.Event()
        self.ended = ""
        """Why a partition can't be applied any more."""
        self.failure = ""
        """The latest failure of `apply`."""

    def feed_ended(self, partition: int, error: Exception) -> None:
        self.ended = f"partition {partition} can't be applied any more: {error}"
        self.changed.set()

    def failed(self, transaction: Transaction, error: BaseException) -> None:
        super().failed(transaction, error)
        self.failure = f"{transaction!r} failed to apply: {error!r}"
        self.changed.set()


class Process:
    """Tests replace the log and the key store in a subclass."""

    def __init__(self, checks: Checks | bool = False) -> None:
        self.database = PerProcess(lambda: configured_database(WatchedDatabase))
        # Handlers keep their snapshots while they call other systems, and must not make decisions wait.
        self.database_of_handlers = PerProcess(lambda: self.database.get()._with_pool_for_handlers())
        self.client: PerProcess[Client] = PerProcess(
            lambda: connect(callbacks=self.database.get(), checks=checks, **self.arguments())
        )
        self.keys = PerProcess(self.open_keys)
        self.entities: PerProcess[dict[Hashable, Entities[Any]]] = PerProcess(dict)
        """The client's handles to entities, by their arguments."""

    def arguments(self) -> dict[str, Any]:
        arguments = client_arguments()
        remedy = "use `waltz.django.testing.WaltzTestCase`, or the pytest fixture `waltz_log`"
        refuse_real_cluster_in_tests(arguments, remedy)
        return arguments

    def open_keys(self) -> KeyStore:
        keys = configured_keys()
        return key_store(keys) if isinstance(keys, str) else keys

    def close(self) -> None:
        """Everything stays available until the client has closed, because running handlers need it."""
        try:
            if (client := self.client.peek()) is not None:
                client.close()
        finally:
            self.client.take()
            self.entities.take()
            for opened in self.database_of_handlers.take(), self.database.take(), self.keys.take():
                if isinstance(opened, Database | PooledKeyStore):
                    opened.close()
