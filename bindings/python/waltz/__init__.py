"""The client of Waltz: services append transactions to the log, and build their state from it.

    with waltz.connect("127.0.0.1:7400") as client:
        client.append(0, "deposit 25", append_locks=[waltz.Lock("account", 7)])
        for transaction in client.feed(0, until_now=True):
            print(transaction.id, transaction.data)

`connect_async` gives a client for asyncio, and `waltz.testing` a cluster for tests. The client logs to the
logger `waltz`.
"""

# `waltz.testing` has always been usable after a plain `import waltz`.
from . import testing as testing
from ._clients.asynchronous import AsyncClient, AsyncFeed, connect_async
from ._clients.blocking import Client, Feed, connect
from ._clients.entities import AsyncEntities, Entities, EntityRef
from ._clients.entity import Entity
from ._clients.health import Health, PartitionHealth
from ._clients.home import Home
from ._clients.imports import ImportProgress, Row
from ._clients.layouts import Layouts
from ._clients.progress import RebuildProgress
from ._clients.rebuild import AsyncRebuild, Rebuild, rebuild, rebuild_async
from ._clients.rehearsal import rehearse_import, rehearse_import_async
from ._clients.replay import replay, replay_async
from ._clients.vault import ERASED, AsyncVault, BulkKeyStore, KeyStore, Vault
from ._clients.workers import AsyncWorker, Worker, WorkerOptions
from ._compat import keep_released_modules as _keep_released_modules
from ._errors import (
    AppendsFailed,
    Closed,
    Conflict,
    DatabaseError,
    DatabaseWentBack,
    Denied,
    FinalFailure,
    InDoubt,
    NotFound,
    NotYetKnown,
    OtherLog,
    Refused,
    StaleSnapshot,
    TimedOut,
    Trimmed,
    Unavailable,
    Unreadable,
    WaltzError,
    WouldDeadlock,
)
from ._execution.attachments import Attachments
from ._execution.callbacks import Callbacks
from ._execution.decision import Decided, Decision
from ._execution.draft import AppendedOnce, Draft, Repeated
from ._execution.jobs import Exhaustion, FailedJob, Job, Timer, message
from ._native import Pending, Transaction, __version__
from ._sql.application import DatabaseOptions
from ._sql.comparison import Comparison, Difference
from ._sql.database import Database
from ._sql.keys import SqlKeyStore
from ._sql.read_model import ChangeOrigin, ReadModel
from ._sql.statements import Statements
from ._sql.write_guard import bypass_log
from ._support.evolution import Upcast, stored, upcast, upcast_untyped
from ._support.process import PerProcess
from ._values import END, NOTHING, History, Lock, Match, Position, Record, batch, partition_of, records

__all__ = [
    "END",
    "ERASED",
    "NOTHING",
    "AppendedOnce",
    "AppendsFailed",
    "AsyncClient",
    "AsyncEntities",
    "AsyncFeed",
    "AsyncRebuild",
    "AsyncVault",
    "AsyncWorker",
    "Attachments",
    "BulkKeyStore",
    "Callbacks",
    "ChangeOrigin",
    "Client",
    "Closed",
    "Comparison",
    "Conflict",
    "Database",
    "DatabaseError",
    "DatabaseOptions",
    "DatabaseWentBack",
    "Decided",
    "Decision",
    "Denied",
    "Difference",
    "Draft",
    "Entities",
    "Entity",
    "EntityRef",
    "Exhaustion",
    "FailedJob",
    "Feed",
    "FinalFailure",
    "Health",
    "History",
    "Home",
    "ImportProgress",
    "InDoubt",
    "Job",
    "KeyStore",
    "Layouts",
    "Lock",
    "Match",
    "NotFound",
    "NotYetKnown",
    "OtherLog",
    "PartitionHealth",
    "Pending",
    "PerProcess",
    "Position",
    "ReadModel",
    "Rebuild",
    "RebuildProgress",
    "Record",
    "Refused",
    "Repeated",
    "Row",
    "SqlKeyStore",
    "StaleSnapshot",
    "Statements",
    "TimedOut",
    "Timer",
    "Transaction",
    "Trimmed",
    "Unavailable",
    "Unreadable",
    "Upcast",
    "Vault",
    "WaltzError",
    "Worker",
    "WorkerOptions",
    "WouldDeadlock",
    "__version__",
    "batch",
    "bypass_log",
    "connect",
    "connect_async",
    "message",
    "partition_of",
    "rebuild",
    "rebuild_async",
    "records",
    "rehearse_import",
    "rehearse_import_async",
    "replay",
    "replay_async",
    "stored",
    "upcast",
    "upcast_untyped",
]

_keep_released_modules([testing.Checks, *(globals()[name] for name in __all__)])
