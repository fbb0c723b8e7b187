"""The functions that an application calls. They share one client in each process."""

import contextlib
from collections.abc import Callable, Iterable
from typing import Unpack

from django.core.signals import setting_changed
from django.db import connections
from django.dispatch import receiver
from django.utils.module_loading import autodiscover_modules

from .._clients.blocking import Client
from .._clients.declarations import Declarations
from .._clients.entities import Entities
from .._clients.entity import Entity
from .._clients.recurring import Every, Zone
from .._clients.vault import Vault
from .._clients.workers import Handler, Worker, WorkerOptions
from .._errors import DatabaseError
from .._execution.decision import Decided, Decision
from .._execution.jobs import Job
from .._native import library
from .._support.functions import finished, run_blocking
from ._database import refuse_atomic
from ._process import Process
from ._settings import database_alias
from ._write_guard import is_of_waltz

process = Process()
declarations = Declarations(["job"], can_await=False)


def client() -> Client:
    """Returns this process's client, and connects it on first use.

    The client also applies committed transactions to the database, as the command `manage.py waltz_run` does.
    """
    _refuse_test_transaction()
    return process.client.get()


def entities[E: Entity](
    type: type[E], partitions: int, *, capacity: int | None = None, snapshots: bool | int | None = None
) -> Entities[E]:
    """Returns this process's handle to the entities of one type. `Client.entities` describes the arguments.

    Call it wherever you need the handle, and don't keep it: a forked process and each test have their own.
    """
    _refuse_test_transaction()
    handles = process.entities.get()
    # `True` equals the version 1.
    arguments: tuple[object, ...] = type, partitions, capacity, snapshots, snapshots is True
    if arguments not in handles:
        handles.setdefault(arguments, client().entities(type, partitions, capacity=capacity, snapshots=snapshots))
    return handles[arguments]


def vault() -> Vault:
    """Returns the vault whose keys are in `WALTZ["KEYS"]`. Views, decisions, handlers and `apply` may all use it."""
    keys = process.keys.get()
    return Vault(client(), keys)


def snapshot(decision: Decision | None = None) -> contextlib.AbstractContextManager[None]:
    """Runs ORM queries in a read-only snapshot, and reports its mark to `decision` for the conflict check."""
    return process.database.get().snapshot(decision)


def submit[T](
    partition: int, decide: Callable[[Decision], T], *, timeout: float | None = None, retries: int | None = None
) -> Decided[T]:
    """Like `Client.submit`, but runs `decide` inside a snapshot, so that it can use the ORM as usual."""
    _refuse_test_transaction()
    # A trial begins before the decision's snapshot, and would wait for the locks of the caller's own transaction.
    if not is_of_waltz(connections[database_alias()]):
        refuse_atomic(database_alias())
    return client().submit(partition, _deciding_in_snapshot(decide), timeout=timeout, retries=retries)


def submit_or_find(partition: int, decide: Callable[[Decision], int | None], *, timeout: float | None = None) -> int:
    """Like `submit`, for a request that callers repeat. Returns the id of its transaction once that is applied.

    `decide` either appends the transaction, or finds it in the database and returns its id. `timeout` limits the
    decision and the wait for `apply` separately. After any exception, the request may be committed.
    """
    decided = submit(partition, decide, timeout=timeout)
    # A decision that has appended may return anything, and not every object can be passed to the native library.
    found = decided.value if isinstance(decided.value, int) else None
    id: int = library.ask("appended_or_found", decided.id, found)
    client().wait_applied(partition, id, timeout=timeout)
    return id


def worker[H: Callable[..., object]](
    name: str, *, snapshot: bool = True, **options: Unpack[WorkerOptions]
) -> Callable[[H], H]:
    """Declares the decorated function as a worker's handler. Use it in the module `workers` of an installed app.

    The handler runs inside a snapshot, as a decision does. With `snapshot=False` it uses Django's own connections, as
    a view does. The function is returned unchanged, so tests can call it.
    """
    return declarations.worker(name, snapshot, options)


def recur(name: str, every: Every, *, partition: int = 0, zone: Zone = None, make_up: bool = True) -> None:
    """Declares a schedule, which starts with the workers. `Client.recur` describes the arguments."""
    declarations.recur(name, every, partition, zone, make_up)


def start_workers(names: Iterable[str] | None = None) -> list[Worker]:
    """Imports the module `workers` of each installed app, and starts the named workers and schedules, or all.

    They run until `close` or the end of the process. `manage.py waltz_run` calls this.
    """
    _refuse_test_transaction()
    autodiscover_modules("workers")
    started: list[Worker] = []
    try:
        run_blocking(declarations.start(client(), names, _in_snapshot, _deciding_in_snapshot, started.append))
    except Exception:
        for one in started:
            one.close()
        raise
    return started


def close() -> None:
    """Waits for running jobs, and closes this process's client and Waltz's connections. The next use connects again."""
    try:
        process.close()
    finally:
        declarations.are_running = False


def _deciding_in_snapshot[T](decide: Callable[[Decision], T]) -> Callable[[Decision], T]:
    def decide_in_snapshot(decision: Decision) -> T:
        with snapshot(decision):
            return decide(decision)

    return decide_in_snapshot


def _in_snapshot(handler: Callable[..., object]) -> Handler:
    database = process.database_of_handlers.get()

    def handle(job: Job) -> None:
        with database.snapshot(job):
            finished(handler(job), "handler")

    return handle


def _refuse_test_transaction() -> None:
    if any(getattr(block, "_from_testcase", False) for block in connections[database_alias()].atomic_blocks):
        raise DatabaseError(
            "this test runs in a database transaction. Waltz's connections can't see its rows, and its rollback would "
            "not undo `apply`: use `waltz.django.testing.WaltzTestCase`, or the pytest fixture `waltz_log`"
        )


@receiver(setting_changed)
def _close_when_overridden(setting: str, **_: object) -> None:
    if setting == "WALTZ":
        close()
