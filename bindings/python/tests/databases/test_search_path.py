"""A rebuild on PostgreSQL whose `search_path` also has the serving schema."""

import contextlib
import itertools

import waltz

from .layers import UNTRIED


def apply(transaction, statements):
    statements.execute(transaction.data.decode())


def test_a_rebuild_does_not_write_a_serving_table_that_its_copy_lacks(cluster, new_store):
    serving, copy = new_store("postgres"), new_store("postgres")
    serving.execute("CREATE TABLE towns (name TEXT)")
    with (
        contextlib.closing(waltz.Database(serving.connect, apply, **UNTRIED)) as first,
        waltz.connect(cluster, callbacks=first) as service,
    ):
        service.append(0, "INSERT INTO towns VALUES ('Oslo')")
        service.flush()
    copy.execute(f"CREATE TABLE waltz_marks (LIKE {serving.name}.waltz_marks INCLUDING ALL)")
    second = waltz.Database(
        lambda: copy.connect(options=f"-c search_path={copy.name},{serving.name}"), apply, **UNTRIED
    )
    with contextlib.closing(second), waltz.rebuild("v2", second, cluster) as rebuild:
        refusal = f"may not write the table {serving.name}.towns"
        assert not next(it for it in rebuild if it.caught_up or refusal in str(it)).caught_up
        copy.execute("CREATE TABLE towns (name TEXT)")
        next(it for it in rebuild if it.caught_up)
    assert serving.execute("SELECT * FROM towns") == copy.execute("SELECT * FROM towns") == [("Oslo",)]


def test_a_write_is_refused_although_the_copy_gets_its_table_meanwhile(cluster, client, new_store):
    serving, copy = new_store("postgres"), new_store("postgres")
    serving.execute("CREATE TABLE towns (name TEXT)", "CREATE TABLE waltz_marks (partition_id BIGINT)")
    copy.execute("CREATE TABLE waltz_marks (partition_id BIGINT PRIMARY KEY, next_id BIGINT, log_id VARCHAR(16))")
    client.append(0, "INSERT INTO towns VALUES ('Oslo')")
    attempts = itertools.count(1)

    def apply_and_migrate(transaction, statements):
        apply(transaction, statements)
        # A new session reads the catalogs, and would be repeated after any migration.
        if next(attempts) == 2:
            copy.execute("CREATE TABLE towns (name TEXT)")

    second = waltz.Database(
        lambda: copy.connect(options=f"-c search_path={copy.name},{serving.name}"), apply_and_migrate, **UNTRIED
    )
    with contextlib.closing(second), waltz.rebuild("v2", second, cluster) as rebuild:
        next(it for it in rebuild if it.caught_up)
    assert (serving.execute("SELECT * FROM towns"), copy.execute("SELECT * FROM towns")) == ([], [("Oslo",)])
