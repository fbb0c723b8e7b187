"""The transfer service with psycopg: with an outbox, on Waltz with and without trials, and as a bare script."""

import collections
import threading
import time
from typing import Any

from bare import Bare
from instance import Request, Service, Transfer, serve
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


def with_waltz(nodes: str, service: Service) -> Transfer:
    # `mixed.py` also runs this with the previous release, which may lack the option.
    options: dict[str, Any] = {"trials": "bank"} if service.kind in ("trials", "independent") else {}
    if service.kind == "independent":
        options["independent_partitions"] = True
    database = waltz.Database(lambda: connect(service.port, service.database), apply, pool_size=service.pool, **options)
    has_all = service.partition in (ALL_PARTITIONS, SEPARATE_PARTITIONS)
    timeout = service.timeout_ms / 1000 or None
    client = waltz.connect(nodes, callbacks=database, partitions="all" if has_all else str(service.partition))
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


def rebuild(nodes: str, partition: int, port: int, *, together: bool) -> float:
    """Applies the partition to the database `rebuilt`, and returns the transactions in a second."""
    handler = apply_together if together else None
    database = waltz.Database(lambda: connect(port, "rebuilt"), apply, apply_together=handler)
    began = time.monotonic()
    with waltz.connect(nodes, callbacks=database, partitions=str(partition)) as client:
        client.flush()
        rate = ((client.applied(partition) or 0) + 1) / (time.monotonic() - began)
    database.close()
    return rate


def open_service(nodes: str, service: Service) -> Transfer:
    if service.kind == "outbox":
        return with_outbox(service)
    return Bare(nodes, service).transfer if service.kind == "bare" else with_waltz(nodes, service)


if __name__ == "__main__":
    serve(open_service)
