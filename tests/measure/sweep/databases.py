"""Replays into SQL databases, and the vault."""

import contextlib
import functools
import json
import sqlite3

from entities import Account
from logs import SMALL, new_log, stored
from measuring import row, timed
from processes import CLEANUP, NUMBERS, new_path, node

import waltz
from waltz_testkit.postgres import Postgres

BALANCES = "CREATE TABLE IF NOT EXISTS balances (account TEXT PRIMARY KEY, cents BIGINT NOT NULL)"
ADD = "INSERT INTO balances VALUES (?, ?) ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents"


@row("sqlite-bare", 200_000)
def sqlite_bare(count):
    """The read model's statements on a feed, with a commit for every 256."""
    with contextlib.closing(sqlite3.connect(new_path())) as rows, node().connect(stored("changes", count)) as client:
        rows.execute(BALANCES)
        with timed(count) as cost:
            for transaction in client.feed(0, until_now=True):
                rows.execute(ADD, (transaction.labels["key.0"], json.loads(transaction.data)))
                if transaction.id % 256 == 0:
                    rows.commit()
    return cost


def add_transaction(transaction, rows):
    rows.execute(ADD, (transaction.labels["key.0"], json.loads(transaction.data)))


def add_change(key, cents, rows):
    rows.execute(ADD, (key, cents))


@row("py-replay-sql", 20_000, "sqlite-bare", apply={"account": add_transaction})
@row("py-replay-read-model", 20_000, "sqlite-bare", apply=waltz.ReadModel(Account, add_change))
def py_replay(count, apply):
    path = new_path()
    return replay(count, waltz.Database(lambda: sqlite3.connect(path), apply, tables=[BALANCES]))


def replay(count, database):
    log = stored("changes", count)
    with contextlib.closing(database), timed(count) as cost, node().connect(log, callbacks=database) as client:
        client.wait_applied(0, count - 1, timeout=120)
    return cost


@functools.cache
def postgres() -> Postgres:
    return CLEANUP.enter_context(contextlib.closing(Postgres(is_durable=True)))


def new_postgres_database():
    """Returns a function that connects to it."""
    import psycopg

    connect = functools.partial(psycopg.connect, host=postgres().host, user="waltz")
    name = f"rows_{next(NUMBERS)}"
    with connect(dbname="postgres", autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name}")
    return functools.partial(connect, dbname=name)


ADD_IN_POSTGRES = (
    "INSERT INTO balances VALUES (%s, %s) ON CONFLICT (account) DO UPDATE SET cents = balances.cents + excluded.cents"
)


@row("postgres-bare", 10_000)
def postgres_bare(count):
    """Like `sqlite-bare`. The time of PostgreSQL itself is not counted."""
    with new_postgres_database()() as rows, node().connect(stored("changes", count)) as client:
        rows.execute(BALANCES)
        with timed(count) as cost:
            for transaction in client.feed(0, until_now=True):
                rows.execute(ADD_IN_POSTGRES, (transaction.labels["key.0"], json.loads(transaction.data)))
                if transaction.id % 256 == 0:
                    rows.commit()
    return cost


@row("py-replay-read-model-postgres", 10_000, "postgres-bare")
def py_replay_postgres(count):
    read_model = waltz.ReadModel(Account, lambda key, cents, rows: rows.execute(ADD_IN_POSTGRES, (key, cents)))
    return replay(count, waltz.Database(new_postgres_database(), read_model, tables=[BALANCES]))


@row("sqlite-select", 20_000, unit="call")
def sqlite_select(count):
    with contextlib.closing(sqlite3.connect(new_path())) as rows:
        rows.execute(BALANCES)
        with timed(count, servers=[]) as cost:
            for number in range(count):
                rows.execute("SELECT cents FROM balances WHERE account = ?", (str(number),)).fetchall()
    return cost


@row("py-vault-decrypt", 1000, "py-end-of", unit="call")
@row("py-vault-decrypt-many", 20_000, "sqlite-select", unit="value", in_bulk=True)
def py_vault(count, in_bulk=False):
    path = new_path()
    keys = waltz.SqlKeyStore(lambda: sqlite3.connect(path))
    with contextlib.closing(keys), node().connect(new_log()) as client:
        vault = waltz.Vault(client, keys)
        texts = vault.encrypt_many((f"person-{number}", SMALL) for number in range(count))
        with timed(count) as cost:
            values = vault.decrypt_many(texts) if in_bulk else [vault.decrypt(text) for text in texts]
    assert values == [SMALL] * count
    return cost
