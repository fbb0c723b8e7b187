"""An inventory. Any number of instances share its database, in any language: docs/guide.md."""

import os
import sys

import psycopg

import waltz

POST = "INSERT INTO stock VALUES (%s, %s, %s) ON CONFLICT (warehouse, product) DO UPDATE"
POST += " SET free = stock.free + EXCLUDED.free"
NOTE = "INSERT INTO orders VALUES (%s, %s, %s, %s) ON CONFLICT (warehouse, name) DO UPDATE SET state = EXCLUDED.state"
ORDER = "SELECT state, items FROM orders WHERE warehouse = %s AND name = %s"
STOCK = "SELECT product, free FROM stock WHERE warehouse = %s ORDER BY product"
SIGNS = {"delivered": 1, "reserved": -1, "released": 1}
# A warehouse stays in its partition, also when the log gets more of them.
PARTITIONS = 4


def counts(items: str) -> dict[str, int]:
    """Reads `apples=2,pears=3`."""
    read = {product: int(count) for product, count in (item.split("=") for item in items.split(","))}
    if not all(0 < count < 2**31 for count in read.values()):
        raise ValueError("a count is from 1 to 2147483647")
    return read


def apply(transaction: waltz.Transaction, rows: waltz.Statements) -> None:
    warehouse, name, items = transaction.data.decode().split()
    rows.execute(NOTE, (warehouse, name, transaction.event, items))
    for product, count in counts(items).items():
        rows.execute(POST, (warehouse, product, SIGNS[transaction.event or ""] * count))


def decide(decision: waltz.Decision, verb: str, warehouse: str, name: str, items: str = "") -> str:
    with database.snapshot(decision) as rows:
        state, items = rows.execute(ORDER, (warehouse, name)).fetchone() or ("unknown", items)
        free = dict(rows.execute(STOCK, (warehouse,)).fetchall())
    match verb, state:
        case "deliver", "unknown":
            event = "delivered"
        case "reserve", "unknown":
            if any(free.get(product, 0) < count for product, count in counts(items).items()):
                return "sold out"
            event = "reserved"
        case "release", "reserved":
            event = "released"
        case _:
            return str(state)
    order = [waltz.Lock("order", f"{warehouse} {name}")]
    stock = [waltz.Lock("stock", f"{warehouse} {product}") for product in counts(items)]
    # Only a reservation depends on the stock that it changes.
    write, append = (order + stock, []) if event == "reserved" else (order, stock)
    decision.append(f"{warehouse} {name} {items}", event=event, write_locks=write, append_locks=append)
    return event


def answer(verb: str, warehouse: str, *words: str) -> str:
    if verb == "show":
        with database.snapshot() as rows:
            return ",".join(f"{product}={free}" for product, free in rows.execute(STOCK, (warehouse,)))
    partition = waltz.partition_of(warehouse, PARTITIONS)
    return client.submit(partition, lambda decision: decide(decision, verb, warehouse, *words)).value


# Plumbing
database = waltz.Database(lambda: psycopg.connect(os.environ["DATABASE_URL"]), dict.fromkeys(SIGNS, apply))
with waltz.connect(callbacks=database) as client:
    for line in sys.stdin:
        try:
            print(answer(*line.split()), flush=True)
        except (waltz.WaltzError, psycopg.Error, TypeError, ValueError) as error:
            print(f"failed: {error!r}", flush=True)
