"""The transfer service with psycopg: with an outbox, on Waltz, and as a bare script."""

import collections
import json
import threading
import time

from bare import Bare
from instance import Transfer, arguments, serve
from machine import connect

import waltz

POST = "UPDATE accounts SET cents = cents + %s WHERE id = %s"
POST_ALL = """UPDATE accounts SET cents = cents + change
    FROM unnest(%s::int[], %s::bigint[]) AS posted (account, change) WHERE id = account"""


def apply(transaction: waltz.Transaction, rows: waltz.Statements) -> None:
    payer, payee = json.loads(transaction.data)
    rows.execute(POST, (-1, payer))
    rows.execute(POST, (1, payee))


def apply_together(transactions: list[waltz.Transaction], rows: waltz.Statements) -> None:
    changes = collections.Counter[int]()
    for transaction in transactions:
        payer, payee = json.loads(transaction.data)
        changes[payer] -= 1
        changes[payee] += 1
    rows.execute(POST_ALL, (list(changes), list(changes.values())))


def with_outbox(port: int) -> Transfer:
    local = threading.local()

    def transfer(payer: int, payee: int) -> int:
        local.rows = rows = getattr(local, "rows", None) or connect(port, "outbox")
        [cents] = rows.execute("SELECT cents FROM accounts WHERE id = %s FOR UPDATE", (payer,)).fetchone()
        if cents > 0:
            rows.execute(POST, (-1, payer))
            rows.execute(POST, (1, payee))
            rows.execute("INSERT INTO outbox (event) VALUES (%s)", (json.dumps([payer, payee]),))
        rows.commit()
        return 1

    return transfer


def with_waltz(nodes: str, partition: int, port: int) -> Transfer:
    database = waltz.Database(lambda: connect(port, "copy"), apply)
    client = waltz.connect(nodes, callbacks=database, partitions=str(partition))
    client.flush()

    def transfer(payer: int, payee: int) -> int:
        decisions = 0

        def decide(decision: waltz.Decision) -> None:
            nonlocal decisions
            decisions += 1
            with database.snapshot(decision) as rows:
                [cents] = rows.execute("SELECT cents FROM accounts WHERE id = %s", (payer,)).fetchone()
            if cents > 0:
                paying, paid = waltz.Lock("account", payer), waltz.Lock("account", payee)
                decision.append(json.dumps([payer, payee]), write_locks=[paying], append_locks=[paid])

        assert client.submit(partition, decide).applied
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


def main() -> None:
    nodes, partition, port = arguments()
    ways, bare = {"outbox": with_outbox(port), "waltz": with_waltz(nodes, partition, port)}, Bare(nodes, port)
    serve(lambda way, payers: ways.get(way) or (bare.transfer if payers > 1 else bare.transfer_in_turn))


if __name__ == "__main__":
    main()
