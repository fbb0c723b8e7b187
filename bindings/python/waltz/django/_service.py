"""The client and the callbacks of this process, made from the setting `WALTZ` on first use."""

import contextlib
from collections.abc import Callable
from typing import TypeVar

from django.core.signals import setting_changed
from django.dispatch import receiver

from .._client import Client, connect
from .._decision import Decided, Decision
from .._process import PerProcess
from ._database import Database
from ._settings import client_arguments, configured_database

T = TypeVar("T")

_database = PerProcess(lambda: configured_database(Database))
_client = PerProcess(lambda: connect(callbacks=_database.get(), **client_arguments()))


def client() -> Client:
    """Returns this process's client, and connects it on first use.

    The client also applies committed transactions to the database, as the command `manage.py waltz_consume` does.
    """
    return _client.get()


def snapshot(decision: Decision | None = None) -> contextlib.AbstractContextManager[None]:
    """Runs ORM queries in a read-only snapshot, and reports its mark to `decision` for the conflict check."""
    return _database.get().snapshot(decision)


def submit(
    partition: int, decide: Callable[[Decision], T], *, timeout: float | None = None, retries: int | None = None
) -> Decided[T]:
    """Like `Client.submit`, but runs `decide` inside a snapshot, so that it can use the ORM as usual."""

    def decide_in_snapshot(decision: Decision) -> T:
        with snapshot(decision):
            return decide(decision)

    return client().submit(partition, decide_in_snapshot, timeout=timeout, retries=retries)


def close() -> None:
    """Closes this process's client and Waltz's database connections. The next use connects again."""
    try:
        if (connected := _client.take()) is not None:
            connected.close()
    finally:
        if (database := _database.take()) is not None:
            database.close()


@receiver(setting_changed)
def _close_when_overridden(setting: str, **_: object) -> None:
    if setting == "WALTZ":
        close()
