"""The smallest service with a read model. The guide shows its code."""

import contextlib

import waltz

TABLE = "CREATE TABLE IF NOT EXISTS balances (account TEXT PRIMARY KEY, cents BIGINT NOT NULL)"
ADD = "INSERT INTO balances VALUES (?, ?) ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents"


class Account(waltz.Entity):
    kind = "account"

    def apply(self, change: int) -> None:
        pass


def add_to_balance(key: str, cents: int, rows: waltz.Statements) -> None:
    rows.execute(ADD, (key, cents))


def test_a_query_after_the_wait_shows_the_decision(cluster, sqlite) -> None:
    database = waltz.Database(sqlite.connect, waltz.ReadModel(Account, add_to_balance), tables=[TABLE])
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database) as client:
        accounts = client.entities(Account, 1)
        accounts.decide("ada", lambda account: ([100, -30], None), timeout=60)
        accounts.wait_applied("ada", timeout=60)
        assert sqlite.execute("SELECT * FROM balances") == [("ada", 70)]
