"""A script that sends only the statements and appends that a transfer on Waltz can't avoid.

It is an upper bound and not a service: it retries nothing, and applies its own transfers in any order. Callers share a
commit if they can. On one payer they take turns through a file lock, so no decision is wasted.
"""

import fcntl
import json
import os
import threading
from typing import Any

from machine import connect

import waltz

POST = "UPDATE accounts SET cents = cents + %s WHERE id = %s"
SNAPSHOT = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT next_id FROM waltz_marks WHERE partition_id = {}"
MOVE_MARK = "BEGIN; UPDATE waltz_marks SET next_id = next_id + {} WHERE partition_id = {}"


class Bare:
    def __init__(self, nodes: str, port: int) -> None:
        self._client, self._port, self._local = waltz.connect(nodes), port, threading.local()
        self._partition = self._client.partitions - 1
        # Each process moves a mark of its own.
        self._row = os.getpid()
        self._writer, self._writing = connect(port, "bare", autocommit=True), threading.Lock()
        self._writer.execute("INSERT INTO waltz_marks VALUES (%s, 0)", (self._row,))
        self._committed: list[tuple[int, int]] = []

    def transfer(self, payer: int, payee: int) -> int:
        rows: Any = getattr(self._local, "rows", None) or connect(self._port, "bare", autocommit=True)
        self._local.rows = rows
        rows.execute(SNAPSHOT.format(self._row))
        [cents] = rows.execute("SELECT cents FROM accounts WHERE id = %s", (payer,)).fetchone()
        rows.commit()
        if cents > 0:
            locks = [waltz.Lock("account", payer), waltz.Lock("account", payee)]
            self._client.append(self._partition, json.dumps([payer, payee]), append_locks=locks)
            self._apply((payer, payee))
        return 1

    def transfer_in_turn(self, payer: int, payee: int) -> int:
        with open(__file__) as turn:
            fcntl.flock(turn, fcntl.LOCK_EX)
            return self.transfer(payer, payee)

    def _apply(self, own: tuple[int, int]) -> None:
        self._committed.append(own)
        with self._writing:
            if own not in self._committed:
                return
            batch = [self._committed.pop(0) for _ in range(len(self._committed))]
            self._writer.execute(MOVE_MARK.format(len(batch), self._row))
            # The order avoids deadlocks between processes.
            for account, change in sorted(pair for payer, payee in batch for pair in ((payer, -1), (payee, 1))):
                self._writer.execute(POST, (change, account))
            self._writer.commit()
