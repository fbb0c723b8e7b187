"""The transfer service with psycopg: with an outbox, in the three ways of Waltz, and as a bare script."""

import collections
import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from bare import Bare
from instance import CALLERS, Request, Service, Transfer, serve
from machine import connect

import waltz

ALL_PARTITIONS = -1
"""A service with this partition mounts all partitions, and makes each transfer in the partition of its payer."""
SEPARATE_PARTITIONS = -2
"""The same, and each payee is in the partition of its payer, so partitions share no rows."""

READ = "SELECT cents FROM accounts WHERE id = %s"
POST = "UPDATE accounts SET cents = cents + %s WHERE id = %s"
POST_ALL = """UPDATE accounts SET cents = cents + change
    FROM unnest(%s::int[], %s::bigint[]) AS posted (account, change) WHERE id = account"""


class Account(waltz.Entity):
    kind = "account"

    def __init__(self) -> None:
        self.cents = 0

    def apply(self, change: int) -> None:
        self.cents += change


def post(rows: Any, request: Request) -> None:
    rows.execute(POST, (-1, request.payer))
    rows.execute(POST, (1, request.payee))


def apply(transaction: waltz.Transaction, rows: waltz.Statements) -> None:
    post(rows, Request.decode(transaction.data))


def apply_together(transactions: list[waltz.Transaction], rows: waltz.Statements) -> None:
    changes = collections.Counter[int]()
    for transaction in transactions:
        request = Request.decode(transaction.data)
        changes[request.payer] -= 1
        changes[request.payee] += 1
    rows.execute(POST_ALL, (list(changes), list(changes.values())))


def apply_changes(changes: list[tuple[str, int]], rows: waltz.Statements) -> None:
    sums = collections.Counter[int]()
    for key, cents in changes:
        sums[int(key)] += cents
    rows.execute(POST_ALL, (list(sums), list(sums.values())))


def transfer_with_outbox(rows: Any, request: Request) -> None:
    [cents] = rows.execute(f"{READ} FOR UPDATE", (request.payer,)).fetchone()
    if cents > 0:
        post(rows, request)
        rows.execute("INSERT INTO outbox (event) VALUES (%s)", (request.encode(),))
    rows.commit()


def with_outbox(service: Service) -> Transfer:
    local = threading.local()

    def transfer(request: Request) -> int:
        local.rows = getattr(local, "rows", None) or connect(service.port, service.database)
        transfer_with_outbox(local.rows, request)
        return 1

    return transfer


def with_waltz(nodes: str, service: Service, cleanup: contextlib.ExitStack) -> Transfer:
    database = waltz.Database(
        lambda: connect(service.port, service.database),
        apply,
        events=["*"],
        trials=service.kind in ("trials", "independent"),
        independent_partitions=service.kind == "independent",
        pool_size=service.pool,
    )
    has_all = service.partition in (ALL_PARTITIONS, SEPARATE_PARTITIONS)
    timeout = service.timeout_ms / 1000 or None
    client = waltz.connect(nodes, callbacks=database, partitions="all" if has_all else str(service.partition))
    cleanup.callback(database.close)
    cleanup.enter_context(client)
    client.flush()

    def transfer(request: Request) -> int:
        decisions = 0
        if service.partition == SEPARATE_PARTITIONS:
            request = request._replace(payee=request.payee - (request.payee - request.payer) % client.partitions)

        def decide(decision: waltz.Decision) -> None:
            nonlocal decisions
            decisions += 1
            with database.snapshot(decision) as rows:
                if request.query_ms:
                    rows.execute("SELECT pg_sleep(%s)", (request.query_ms / 1000,))
                [cents] = rows.execute(READ, (request.payer,)).fetchone()
            if cents > 0:
                request.append_to(decision)

        partition = request.payer % client.partitions if has_all else service.partition
        decided = client.submit(partition, decide, timeout=timeout)
        assert decided.applied or timeout
        return decisions

    return transfer


def with_entities(nodes: str, service: Service, cleanup: contextlib.ExitStack) -> Transfer:
    accounts = cleanup.enter_context(waltz.connect(nodes, log=service.database)).entities(Account, 1)
    if service.kind == "entities":
        with ThreadPoolExecutor(CALLERS) as threads:
            list(threads.map(lambda id: accounts.read(str(id)).cents, range(service.accounts + 1)))

    def transfer(request: Request) -> int:
        decisions = 0

        def decide(payer: Account, _payee: Account) -> tuple[list[list[int]], None]:
            nonlocal decisions
            decisions += 1
            return [[-1], [1]] if payer.cents > 0 else [[], []], None

        accounts.decide_together([str(request.payer), str(request.payee)], decide)
        return decisions

    return transfer


def with_read_model(nodes: str, service: Service, cleanup: contextlib.ExitStack) -> Transfer:
    read_model = waltz.ReadModel(Account, apply_batch=apply_changes)
    database = waltz.Database(lambda: connect(service.port, service.database), read_model, pool_size=service.pool)
    cleanup.callback(database.close)
    cleanup.enter_context(waltz.connect(nodes, log=service.database, callbacks=database)).flush()

    def transfer(_request: Request) -> int:
        raise TypeError("a read model makes no transfers")

    return transfer


def rebuild(nodes: str, partition: int, port: int, *, together: bool) -> float:
    """Applies the partition to the database `rebuilt`, and returns the transactions in a second."""
    handler = apply_together if together else None
    database = waltz.Database(
        lambda: connect(port, "rebuilt"), apply, events=["*"], trials=False, apply_together=handler
    )
    began = time.monotonic()
    with waltz.connect(nodes, callbacks=database, partitions=str(partition)) as client:
        client.flush()
        rate = ((client.applied(partition) or 0) + 1) / (time.monotonic() - began)
    database.close()
    return rate


def open_service(nodes: str, service: Service, cleanup: contextlib.ExitStack) -> Transfer:
    match service.kind:
        case "outbox":
            return with_outbox(service)
        case "bare":
            return Bare(nodes, service).transfer
        case "entities" | "unread":
            return with_entities(nodes, service, cleanup)
        case "read-model":
            return with_read_model(nodes, service, cleanup)
        case _:
            return with_waltz(nodes, service, cleanup)


if __name__ == "__main__":
    serve(open_service)
