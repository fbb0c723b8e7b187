"""A bank on entities with a read model, for `test_entity_bank.py`.

Usage: entity_bank.py NODES CONNINFO. It prints the name of each acknowledged transfer, until its input is closed.
"""

import os
import random
import sys
import threading
import traceback
import uuid
from typing import Any

import psycopg

import waltz

ACCOUNTS = [str(number) for number in range(12)]
OPENING_CENTS = 10
CALLERS = 6


class Account(waltz.Entity):
    kind = "account"

    def __init__(self) -> None:
        self.cents = OPENING_CENTS

    def apply(self, change: Any) -> None:
        self.cents += change["cents"]


def change(account: Account, transfer: str, cents: int) -> dict[str, object]:
    return {"transfer": transfer, "cents": cents, "saw": account.cents}


def record(key: str, change: Any, rows: waltz.Statements) -> None:
    insert = "INSERT INTO entries (account, transfer, cents) VALUES (%s, %s, %s)"
    rows.execute(insert, (key, change["transfer"], change["cents"]))


def database(conninfo: str) -> waltz.Database:
    return waltz.Database(lambda: psycopg.connect(conninfo), waltz.ReadModel(Account, record))


def transfer(accounts: waltz.Entities[Account]) -> None:
    """Half of the transfers are from or to the first account."""
    keys = random.sample(random.choice([ACCOUNTS, [ACCOUNTS[0], random.choice(ACCOUNTS[1:])]]), 2)
    name = uuid.uuid4().hex
    cents = random.randint(1, OPENING_CENTS)

    def decide(payer: Account, payee: Account) -> tuple[list[list[Any]], bool]:
        if payer.cents < cents:
            return [[], []], False
        return [[change(payer, name, -cents)], [change(payee, name, cents)]], True

    if accounts.decide_together(keys, decide):
        # A single write can't be cut by a kill.
        os.write(sys.stdout.fileno(), f"{name}\n".encode())


def keep_transferring(accounts: waltz.Entities[Account]) -> None:
    while True:
        try:
            transfer(accounts)
        except waltz.InDoubt, waltz.Unavailable:
            continue
        except Exception:
            traceback.print_exc()
            os._exit(1)


def main(nodes: str, conninfo: str) -> None:
    accounts = waltz.connect(nodes, callbacks=database(conninfo)).entities(Account, 1)
    for _ in range(CALLERS):
        threading.Thread(target=keep_transferring, args=[accounts], daemon=True).start()
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
