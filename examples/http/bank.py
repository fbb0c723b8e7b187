"""A bank on Waltz, with nothing but Python's standard library.

    python3 bank.py --transfers 100 127.0.0.1:7480

It names any nodes of a cluster that have the HTTP interface, and goes on while one of them answers.
Run several at once: they share the log, and each builds its own database from it.
"""

import argparse
import http.client
import json
import random
import sqlite3
import time
import uuid


class Log:
    """One partition's log, asked at whichever node answers."""

    def __init__(self, nodes, partition):
        self.nodes = nodes
        self.path = f"/v1/partitions/{partition}/transactions"
        self.connection = None

    def read(self, after, wait):
        status, page = self.ask("GET", f"{self.path}?after={after}&wait={wait}&marks=log")
        if status != 200:
            raise RuntimeError(page["error"])
        return page

    def append(self, transaction):
        return self.ask("POST", self.path, json.dumps(transaction))

    def ask(self, method, path, body=None):
        """Asks until there is an answer. What has a name is appended once, however often it is sent."""
        while True:
            try:
                if self.connection is None:
                    self.connection = http.client.HTTPConnection(self.nodes[0], timeout=40)
                self.connection.request(method, path, body, {"Content-Type": "application/json"})
                answer = self.connection.getresponse()
                status, value = answer.status, json.load(answer)
            except (OSError, http.client.HTTPException, ValueError):
                self.connection.close()
                self.connection = None
                self.nodes.append(self.nodes.pop(0))
                time.sleep(0.05)
                continue
            if status not in (429, 503):
                return status, value
            time.sleep(int(answer.headers["Retry-After"]))


class Bank:
    """Balances in a database, together with the mark: how much of the log is in them."""

    def __init__(self, log, path):
        self.log = log
        self.database = sqlite3.connect(path)
        self.conflicts = 0
        with self.database:
            self.database.execute("CREATE TABLE IF NOT EXISTS accounts (id INTEGER PRIMARY KEY, cents INTEGER)")
            self.database.execute("CREATE TABLE IF NOT EXISTS marks (mark TEXT)")
            if self.mark() is None:
                self.database.execute("INSERT INTO marks VALUES ('none')")

    def mark(self):
        row = self.database.execute("SELECT mark FROM marks").fetchone()
        return row and row[0]

    def balance(self, account):
        row = self.database.execute("SELECT cents FROM accounts WHERE id = ?", (account,)).fetchone()
        return row and row[0]

    def apply(self, entry):
        """What is in the log has happened: nothing is decided here."""
        kind, *numbers = entry.split(" ")
        if kind == "open":
            account, cents = map(int, numbers)
            self.database.execute("INSERT INTO accounts VALUES (?, ?)", (account, cents))
        elif kind == "transfer":
            payer, receiver, cents = map(int, numbers)
            change = "UPDATE accounts SET cents = cents + ? WHERE id = ?"
            self.database.executemany(change, [(-cents, payer), (cents, receiver)])

    def catch_up(self, to=None):
        """Applies what is new; at least up to a transaction, if one is named."""
        while True:
            page = self.log.read(self.mark(), wait="0s" if to is None else "20s")
            with self.database:
                for transaction in page["transactions"]:
                    # Workers and other services may append binary data, which is in `data_base64`.
                    self.apply(transaction.get("data", ""))
                self.database.execute("UPDATE marks SET mark = ?", (page["mark"],))
            has_all = page["mark"] == page["newest"] or not page["transactions"]
            if has_all if to is None else page["mark"] != "none" and int(page["mark"].split("@")[0]) >= to:
                return

    def append(self, execute):
        """Appends what `execute` makes of the balances, and computes it again after each conflict."""
        request = str(uuid.uuid4())
        while True:
            mark = self.mark()
            transaction = execute()
            if transaction is None:
                return False
            status, answer = self.log.append({"request": request, "at": mark, **transaction})
            if status == 201:
                self.catch_up(answer["id"])
                return True
            if status != 409:
                raise RuntimeError(answer["error"])
            self.conflicts += 1
            self.catch_up(answer["conflict"]["id"])

    def open(self, account, cents):
        def execute():
            if self.balance(account) is None:
                return {"write": [f"account:{account}"], "data": f"open {account} {cents}"}

        return self.append(execute)

    def transfer(self, payer, receiver, cents):
        def execute():
            if self.balance(payer) >= cents:
                return {
                    "write": [f"account:{payer}"],  # It depends on what the payer has, and changes it.
                    "append": [f"account:{receiver}"],  # It only changes what the receiver has.
                    "data": f"transfer {payer} {receiver} {cents}",
                }

        return self.append(execute)


def main():
    parser = argparse.ArgumentParser(description="A bank on Waltz.")
    parser.add_argument("nodes", metavar="HOST:PORT", nargs="+")
    parser.add_argument("--partition", type=int, default=0)
    parser.add_argument("--accounts", type=int, default=10)
    parser.add_argument("--transfers", type=int, default=100)
    parser.add_argument("--database", default=":memory:")
    options = parser.parse_args()

    bank = Bank(Log(options.nodes, options.partition), options.database)
    bank.catch_up()
    for account in range(options.accounts):
        bank.open(account, 10_000)
    done = 0
    for _ in range(options.transfers):
        payer, receiver = random.sample(range(options.accounts), 2)
        done += bank.transfer(payer, receiver, random.randint(1, 5_000))
    balances = dict(bank.database.execute("SELECT id, cents FROM accounts ORDER BY id"))
    print(f"{done} transfers, {options.transfers - done} declined, {bank.conflicts} conflicts")
    print(f"balances after {bank.mark().split('@')[0]}:", *balances.values())


if __name__ == "__main__":
    main()
