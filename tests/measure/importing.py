"""Measures an import from PostgreSQL in Python and the rebuild of its table, with and without an encrypted field.

It starts three nodes, and works in a schema of its own in the given database. After `bindings/test build` and
`cargo build --release`, run it with `bindings/target/venv/bin/python`.
"""

import argparse
import contextlib
import json
import multiprocessing
import resource
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import psycopg
from compare import HERE, cluster

import waltz

PAGES_AHEAD = 3
SOURCE = """
CREATE TABLE customers AS
SELECT id, 'Customer ' || id AS name, 'customer' || id || '@example.org' AS email,
       now() - id * interval '1 second' AS created
FROM generate_series(1, {rows}) AS id
"""
COPY = "CREATE TABLE copy (id integer PRIMARY KEY, name text, email text, created timestamptz)"
DIFFERENCES = """
SELECT count(*) FROM customers FULL JOIN copy USING (id)
WHERE (customers.name, customers.email, customers.created) IS DISTINCT FROM (copy.name, copy.email, copy.created)
"""
INSERT = "INSERT INTO copy SELECT * FROM unnest(%s::integer[], %s::text[], %s::text[], %s::timestamptz[])"


@contextlib.contextmanager
def open_client(server: str, url: str, is_encrypted: bool) -> Iterator[tuple[waltz.Client, waltz.Vault | None]]:
    with waltz.connect(server) as client, contextlib.ExitStack() as at_end:
        if not is_encrypted:
            yield client, None
            return
        keys = at_end.enter_context(
            contextlib.closing(waltz.SqlKeyStore(lambda: psycopg.connect(url, autocommit=True)))
        )
        yield client, waltz.Vault(client, keys)


def encrypted(pages: Iterator[list[Any]], vault: waltz.Vault) -> Iterator[list[Any]]:
    """Encrypts the next pages on other threads, so that the import does not wait for the key store."""

    def encrypt(page: list[Any]) -> list[Any]:
        emails = vault.encrypt_many((str(id), email) for id, _, email, _ in page)
        return [(id, name, email, created) for (id, name, _, created), email in zip(page, emails, strict=True)]

    with ThreadPoolExecutor(PAGES_AHEAD) as threads:
        pending = []
        for page in pages:
            pending.append(threads.submit(encrypt, page))
            if len(pending) > PAGES_AHEAD:
                yield pending.pop(0).result()
        yield from (one.result() for one in pending)


def import_table(server: str, url: str, is_encrypted: bool) -> None:
    def rows(cursor: psycopg.ServerCursor[Any], vault: waltz.Vault | None) -> Iterator[waltz.Row]:
        pages = iter(lambda: cursor.fetchmany(2000), [])
        for page in pages if vault is None else encrypted(pages, vault):
            for id, name, email, created in page:
                data = json.dumps({"id": id, "name": name, "email": email})
                yield waltz.Row(
                    id, data, partition=0, event="registered", locks=[waltz.Lock("customer", id)], time=created
                )

    with (
        open_client(server, url, is_encrypted) as (client, vault),
        psycopg.connect(url) as source,
        source.cursor("customers", binary=True) as cursor,
    ):
        cursor.execute("SELECT id, name, email, created FROM customers")
        client.import_rows("customers", rows(cursor, vault))


def rebuild_table(server: str, url: str, is_encrypted: bool) -> None:
    def apply_together(transactions: Sequence[waltz.Transaction], rows: waltz.Statements) -> None:
        customers = [json.loads(one.data) for one in transactions]
        times = [one.original_time for one in transactions]
        emails = [customer["email"] for customer in customers]
        if vault is not None:
            emails = [email and email.decode() for email in vault.decrypt_many(emails)]
        rows.execute(INSERT, ([one["id"] for one in customers], [one["name"] for one in customers], emails, times))

    def apply(transaction: waltz.Transaction, rows: waltz.Statements) -> None:
        apply_together([transaction], rows)

    with open_client(server, url, is_encrypted) as (_, vault):
        database = waltz.Database(
            lambda: psycopg.connect(url), apply, events=["registered"], apply_together=apply_together, tables=[COPY]
        )
        with contextlib.closing(database), waltz.rebuild("copy", database, server) as reports:
            next(report for report in reports if report.caught_up)


def timed(step: Callable[[], None]) -> tuple[float, float]:
    """Returns the seconds of a step, and the peak memory of its process in MiB."""
    began = time.monotonic()
    step()
    return time.monotonic() - began, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


@contextlib.contextmanager
def new_schema(url: str, rows: int) -> Iterator[tuple[psycopg.Connection[Any], str]]:
    """Gives a connection to a schema with the source table, and the settings for further connections."""
    name = f"measure_{uuid.uuid4().hex}"
    url = psycopg.conninfo.make_conninfo(url, options=f"-c search_path={name}")
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute(f"CREATE SCHEMA {name}")
        try:
            connection.execute(SOURCE.format(rows=rows))
            yield connection, url
        finally:
            connection.execute(f"DROP SCHEMA {name} CASCADE")


def measure(given: argparse.Namespace, is_encrypted: bool) -> Iterator[tuple[str, float, float]]:
    steps = {"import": import_table, "second run": import_table, "rebuild": rebuild_table}
    with (
        new_schema(given.postgres, given.rows) as (connection, url),
        tempfile.TemporaryDirectory(dir=given.data) as folder,
        cluster(given.program, folder) as server,
    ):
        # The first append waits until the cluster has formed.
        with waltz.connect(server) as client:
            client.append(0, "", event="started", retries=10)
        for name, step in steps.items():
            # Each step has a new process, so that its peak memory is its own.
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
                yield name, *process.submit(timed, partial(step, server, url, is_encrypted)).result()
        if connection.execute(DIFFERENCES).fetchall() != [(0,)]:
            raise SystemExit("the rebuilt table differs from the source")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("postgres", help="the URL of a PostgreSQL database")
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--program", type=Path, default=HERE / "../../target/release/waltz")
    parser.add_argument("--data", default=".", help="where the nodes keep their data")
    given, plain = parser.parse_args(), {}
    for is_encrypted in False, True:
        for name, seconds, memory in measure(given, is_encrypted):
            ratio = seconds / plain.setdefault(name, seconds)
            line = f"{seconds:.1f} s, {given.rows / seconds:,.0f} rows a second, {memory:.0f} MiB at most"
            print(f"encrypted {name}: {line}; {ratio:.1f} times as long" if is_encrypted else f"{name}: {line}")


if __name__ == "__main__":
    main()
