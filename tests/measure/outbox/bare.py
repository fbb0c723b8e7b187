"""A script that sends only the statements and appends that a transfer on Waltz can't avoid.

It is an upper bound and not a service: it retries nothing, and applies its own transfers in any order. Callers share a
commit if they can. They take turns for the mark and for a single payer through file locks, so nothing is ever wasted.
"""

import contextlib
import fcntl
import functools
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from instance import Request, Service
from machine import connect

import waltz

POST = "UPDATE accounts SET cents = cents + %s WHERE id = %s"
SNAPSHOT = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT next_id FROM waltz_marks WHERE partition_id = 0"
MOVE_MARK = "BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE waltz_marks SET next_id = next_id + {} WHERE partition_id = 0"


@contextlib.contextmanager
def locked(path: Path) -> Iterator[None]:
    with path.open("rb", buffering=0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


class Bare:
    def __init__(self, nodes: str, service: Service) -> None:
        self._client, self._partition, self._local = waltz.connect(nodes), service.partition, threading.local()
        self._connect = functools.partial(connect, service.port, service.database, autocommit=True)
        self._writer, self._writing = self._connect(), threading.Lock()
        self._writer.execute("INSERT INTO waltz_marks VALUES (0, 0) ON CONFLICT DO NOTHING")
        self._mark_lock, self._payer_lock = Path(__file__), Path(__file__).with_name("instance.py")
        self._committed: list[tuple[int, int]] = []

    def transfer(self, request: Request) -> int:
        # In the load with a single payer, that payer is account 0.
        with locked(self._payer_lock) if request.payer == 0 else contextlib.nullcontext():
            self._transfer(request.payer, request.payee)
        return 1

    def _transfer(self, payer: int, payee: int) -> None:
        rows: Any = getattr(self._local, "rows", None) or self._connect()
        self._local.rows = rows
        rows.execute(SNAPSHOT)
        [cents] = rows.execute("SELECT cents FROM accounts WHERE id = %s", (payer,)).fetchone()
        rows.commit()
        if cents > 0:
            locks = [waltz.Lock("account", payer), waltz.Lock("account", payee)]
            self._client.append(self._partition, Request(payer, payee).encode(), append_locks=locks)
            self._apply((payer, payee))

    def _apply(self, own: tuple[int, int]) -> None:
        self._committed.append(own)
        with self._writing:
            if own not in self._committed:
                return
            with locked(self._mark_lock):
                batch = [self._committed.pop(0) for _ in range(len(self._committed))]
                self._writer.execute(MOVE_MARK.format(len(batch)))
                for payer, payee in batch:
                    self._writer.execute(POST, (-1, payer))
                    self._writer.execute(POST, (1, payee))
                self._writer.commit()
