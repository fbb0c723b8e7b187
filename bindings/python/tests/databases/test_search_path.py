"""A rebuild on PostgreSQL whose `search_path` also has the serving schema."""

import contextlib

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
