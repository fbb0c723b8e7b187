"""A service that decides on entities, and answers queries from a SQL read model of them.

Usage: accounts.py ACCOUNT CENTS. It books the amount and lists all balances. Set WALTZ_SERVER, and create the log
`accounts` first. `Accounts.java` and `examples/src/bin/accounts.rs` are the same service.
"""

import contextlib
import sqlite3
import sys
from dataclasses import dataclass

import waltz

FILE = "waltz-accounts.db"
TABLE = "CREATE TABLE IF NOT EXISTS balances (account TEXT PRIMARY KEY, cents BIGINT NOT NULL)"
ADD = "INSERT INTO balances VALUES (?, ?) ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents"


@dataclass
class Account(waltz.Entity):
    kind = "account"
    cents: int = 0

    def apply(self, change: int) -> None:
        self.cents += change

    def book(self, cents: int) -> tuple[list[int], bool]:
        return ([cents], True) if self.cents + cents >= 0 else ([], False)


def add_to_balance(key: str, cents: int, rows: waltz.Statements) -> None:
    rows.execute(ADD, (key, cents))


def main(key: str, cents: int) -> None:
    read_model = waltz.ReadModel(Account, add_to_balance)
    database = waltz.Database(lambda: sqlite3.connect(FILE), read_model, tables=[TABLE])
    with contextlib.closing(database), waltz.connect(log="accounts", callbacks=database) as client:
        accounts = client.entities(Account, 1)
        if not accounts.decide(key, lambda account: account.book(cents), timeout=10):
            print("too little money")
        accounts.wait_applied(key, timeout=10)

    with contextlib.closing(sqlite3.connect(FILE)) as connection:
        for row in connection.execute("SELECT account, cents FROM balances ORDER BY cents DESC"):
            print(*row)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
