"""What a process costs its database when it is overloaded, quiet or idle."""

import contextlib
import time

import pytest
import sqlalchemy

import waltz
import waltz.sqlalchemy

from .layers import UNTRIED


@pytest.mark.parametrize("name", ["dbapi", "sqlalchemy", "django"])
def test_a_decision_starts_no_query_after_its_timeout(new_layer, name, postgres):
    layer, seen = new_layer(name, postgres), []

    async def decide(decision):
        async with layer.snapshot(decision) as query:
            time.sleep(0.2)
            seen.append(await query("SELECT 1"))

    with pytest.raises(waltz.TimedOut):
        layer.submit(decide, timeout=0.2)
    assert not seen


@pytest.mark.parametrize("name", ["dbapi", "sqlalchemy"])
def test_a_decision_leaves_the_queue_of_the_pool_when_it_cannot_finish_in_time(name, postgres, cluster, monkeypatch):
    def decide(decision):
        with database.snapshot(decision):
            pass

    monkeypatch.setattr("waltz._sql.marks.Marks._pool_wait", lambda _marks, _left: 0.01)
    if name == "dbapi":
        database = waltz.Database(postgres.connect, print, pool_size=2, **UNTRIED)
    else:
        engine = sqlalchemy.create_engine(
            "postgresql+psycopg://", creator=postgres.connect, pool_size=1, max_overflow=0
        )
        database = waltz.sqlalchemy.Database(engine, print, owned_tables=["unused"], **UNTRIED)
    with contextlib.closing(database), waltz.connect(cluster, callbacks=database) as client:
        with database.snapshot(), pytest.raises(waltz.TimedOut, match="overloaded"):
            client.submit(0, decide, timeout=50)
        client.submit(0, decide)


def test_the_partitions_of_a_quiet_process_share_one_connection(new_layer, postgres, client, monkeypatch, until):
    monkeypatch.setattr("waltz._execution.turns._SECONDS_PER_TURN", 50)
    postgres.execute("CREATE TABLE sessions (pid INTEGER)")
    layer = new_layer("dbapi", postgres, partitions=4)
    for partition in range(4):
        client.append_nowait(partition, "INSERT INTO sessions SELECT pg_backend_pid() FROM pg_sleep(0.03)", event="sql")
    until(lambda: all(layer.client.applied(partition) == 0 for partition in range(4)))
    assert postgres.execute("SELECT count(DISTINCT pid) FROM sessions") == [(1,)]


@pytest.mark.parametrize("name", ["dbapi", "sqlalchemy", "async"])
def test_the_connections_of_a_past_peak_are_closed(new_layer, name, postgres, monkeypatch, until):
    monkeypatch.setattr("waltz._support.idle_connections.SECONDS_FOR_SURPLUS", 0.05)
    layer = new_layer(name, postgres)

    async def peak():
        async with layer.snapshot() as first, layer.snapshot() as second, layer.snapshot() as third:
            return tuple([(await query("SELECT pg_backend_pid()"))[0][0] for query in (first, second, third)])

    for _ in range(2):
        still_open = f"SELECT pid FROM pg_stat_activity WHERE pid IN {layer.call(peak)}"
        until(lambda sql=still_open: len(postgres.execute(sql)) <= 1)
