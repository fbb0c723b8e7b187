"""The client of Waltz: services append transactions to the log, and build their state from it.

    with waltz.connect("127.0.0.1:7400") as client:
        client.append(0, "deposit 25", append_locks=[waltz.Lock("account", 7)])
        for transaction in client.feed(0, until_now=True):
            print(transaction.id, transaction.data)

`connect_async` gives a client for asyncio, and `waltz.testing` a cluster for tests. The client logs to the
logger `waltz`.
"""

from ._async import AsyncClient, AsyncFeed, connect_async
from ._attachments import Attachments
from ._callbacks import Callbacks
from ._client import Client, Feed, connect
from ._comparison import Comparison, Difference
from ._database import Database
from ._decision import Decided, Decision
from ._draft import AppendedOnce, Draft, Repeated
from ._entities import AsyncEntities, Entities
from ._entity import Entity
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
from ._health import Health, PartitionHealth
from ._imports import ImportProgress, Row
from ._jobs import FailedJob, Job, Timer, message
from ._keys import SqlKeyStore
from ._layouts import Layouts
from ._native import Pending, Transaction, __version__
from ._process import PerProcess
from ._progress import RebuildProgress
from ._rebuild import AsyncRebuild, Rebuild, rebuild, rebuild_async
from ._rehearsal import rehearse_import, rehearse_import_async
from ._statements import Statements
from ._values import END, NOTHING, History, Lock, Match, Position, Record, batch, partition_of, records
from ._vault import ERASED, AsyncVault, BulkKeyStore, KeyStore, Vault
from ._workers import AsyncWorker, Worker, WorkerOptions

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
    "Client",
    "Closed",
    "Comparison",
    "Conflict",
    "Database",
    "DatabaseError",
    "DatabaseWentBack",
    "Decided",
    "Decision",
    "Denied",
    "Difference",
    "Draft",
    "Entities",
    "Entity",
    "FailedJob",
    "Feed",
    "FinalFailure",
    "Health",
    "History",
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
    "Vault",
    "WaltzError",
    "Worker",
    "WorkerOptions",
    "WouldDeadlock",
    "__version__",
    "batch",
    "connect",
    "connect_async",
    "message",
    "partition_of",
    "rebuild",
    "rebuild_async",
    "records",
    "rehearse_import",
    "rehearse_import_async",
]
