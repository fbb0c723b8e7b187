"""Imports. The rules are tested in Rust; `docs/guide-importing.md` shows parts of this file."""

import array
import asyncio
import dataclasses
import re
import subprocess
import uuid
from datetime import UTC, date, datetime

import pytest

import waltz
import waltz.testing

FOUNDED = datetime(1961, 4, 12, 6, 7, 0, 5, tzinfo=UTC)


def rows(keys):
    return (waltz.Row(key, str(key), partition=key % 4, event="registered") for key in keys)


def logged(client):
    with client.feed(until_now=True) as feed:
        return sorted(int(one.data) for one in feed if one.import_id)


def test_rows_keep_their_fields_and_a_second_run_appends_only_new_keys(client):
    customers, reports = [(17, "Ada", FOUNDED)], []

    def source():
        for id, name, created in customers:
            lock = waltz.Lock("customer", id)
            yield waltz.Row(id, name, partition=id % 4, event="registered", locks=[lock], time=created)

    total = client.import_rows("customers", source(), progress=reports.append)
    assert total == reports[-1] == (1, 1, 1)
    (ada,) = client.history(1, waltz.Match(["registered"], [waltz.Lock("customer", 17)])).transactions
    assert (ada.data, ada.import_id, ada.original_time) == (b"Ada", "customers", FOUNDED)

    tagged = waltz.Row(uuid.uuid4(), b"", partition=1, header=7, labels={"a": "b"}, tags=[waltz.Lock("city", "Oslo")])
    again = waltz.Row("17", "Ada", partition=1, event="registered")
    assert client.import_rows("customers", [again, tagged]) == (2, 1, 2)
    last = client.fetch(1, 1)
    assert (last.header, last.labels["a"], last.tags, last.original_time) == (7, "b", ["city=Oslo"], None)
    assert client.fetch(0, client.append(0, "live")).import_id is None


def test_a_source_is_read_in_batches_and_may_reuse_its_row(client):
    row, taken, reports = waltz.Row(0, bytearray(), partition=0, labels={}), 0, []

    def source():
        nonlocal taken
        for taken in range(5000):
            row.key, row.data[:] = taken, b"%d" % taken
            yield row

    total = client.import_rows("numbers", source(), progress=lambda done: reports.append(taken - done.appended))
    assert total == (5000, 5000, 5000)
    assert len(reports) > 2 and max(reports) < 4096
    assert logged(client) == list(range(5000))


def test_asyncio_takes_both_kinds_of_iterables(cluster, client):
    async def source():
        for row in rows(range(20)):
            yield row

    async def main():
        async with await waltz.connect_async(cluster) as importer:
            assert await importer.import_rows("numbers", rows(range(10))) == (10, 10, 10)
            assert await importer.import_rows("numbers", source()) == (20, 10, 20)
            with pytest.raises(ValueError, match=r"^row 1, with the key"):
                await importer.import_rows("numbers", [waltz.Row("bad", "", partition=0.5)])

    asyncio.run(main())
    assert logged(client) == list(range(20))


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"data": {"a": 1}}, "dict"),
        ({"data": "\ud800"}, "surrogates"),
        ({"data": bytes(2 << 20)}, "bytes"),
        ({"partition": 4}, "no partition 4"),
        ({"partition": -1}, "a partition can't be -1"),
        ({"locks": [waltz.Lock("price", 1.5)]}, "float"),
        ({"locks": waltz.Lock("customer", 1)}, "locks come in a list"),
        ({"labels": {"count": 1}}, "a label has to be a string"),
        ({"time": date(2020, 1, 1)}, "has to be a datetime"),
    ],
)
def test_a_bad_row_is_named(client, fields, reason):
    bad = waltz.Row(**{"key": "bad", "data": "", "partition": 0, **fields})
    with pytest.raises(ValueError, match=f"^row 3, with the key .bad., can't be imported: .*{reason}"):
        client.import_rows("numbers", [*rows([0, 1]), bad, *rows([2])])


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"time": datetime(2020, 1, 1)}, "this machine's time zone"),
        ({"data": array.array("i", [1])}, "this machine's byte order"),
    ],
)
def test_a_row_that_depends_on_the_machine_is_imported_with_a_warning(client, until, caplog, fields, reason):
    assert client.import_rows("local", [waltz.Row(**{"key": 1, "data": "", "partition": 0, **fields})]) == (1, 1, 1)
    until(lambda: re.search(f"row 1 is imported although .*{reason}", caplog.text))


def test_a_row_with_a_stored_key_is_an_error_if_it_differs(client, until, caplog):
    client.import_rows("shop", rows(range(3)))
    with pytest.raises(ValueError, match='the event "ordered", but its key already belongs to a row with the event'):
        client.import_rows("shop", [waltz.Row(key, str(key), partition=key % 4, event="ordered") for key in range(5)])
    changed = [waltz.Row(0, "0, Oslo", partition=0, event="registered")]
    with pytest.raises(ValueError, match="already belongs to a row with other data"):
        client.import_rows("shop", changed)
    client.import_rows("shop", changed, strict=False)
    until(lambda: "1 rows were left out although they differ" in caplog.text)
    assert logged(client) == [0, 1, 2]


def test_rows_of_equal_length_are_compared_without_their_encrypted_values(client):
    vault = waltz.Vault(client, waltz.testing.MemoryKeyStore())

    def people(*towns):
        return [waltz.Row(key, f"{vault.encrypt('7', 'Ada')}, {town}", partition=0) for key, town in enumerate(towns)]

    client.import_rows("people", people("Oslo", "Rome", "Bern"))
    with pytest.raises(ValueError, match=r"^row 2, .*other data"):
        client.import_rows("people", people("Oslo", "Riga", "Bern"))


def test_a_row_that_its_entity_would_never_read_is_refused(client):
    class Counter(waltz.Entity):
        kind, total = "counter", 0

        def apply(self, change):
            self.total += change

    counters, home = client.entities(Counter, 4), waltz.partition_of("7", 4)
    counters.decide("7", lambda _: ([1], None))
    row = waltz.Row(7, "5", partition=home, event="counter", locks=[waltz.Lock("counter", "7")])
    for mistake in {"partition": (home + 1) % 4}, {"locks": [waltz.Lock("counter", 7)]}, {"locks": []}:
        with pytest.raises(ValueError, match='the counter entity "7" would never read it'):
            client.import_rows("counters", [dataclasses.replace(row, **mistake)])
    with pytest.raises(ValueError, match=r"give it the label `key\.0` if it is a change"):
        client.import_rows("counters", [dataclasses.replace(row, event="counted")])
    client.import_rows("counters", [row])
    client.import_rows("table", [dataclasses.replace(row, event="counted", locks=[waltz.Lock("counter", 7)])])
    client.import_rows("begun", [dataclasses.replace(row, locks=[])], strict=False)
    assert client.import_rows("begun", [dataclasses.replace(row, key=key, locks=[]) for key in (7, 8)]) == (2, 1, 2)
    assert counters.read("7").total == 6


def test_a_row_needs_a_key_and_an_error_of_the_source_is_passed_on(client):
    with pytest.raises(ValueError, match=r"^row 1, with the key None"):
        client.import_rows("numbers", [waltz.Row(None, "", partition=0)])
    with pytest.raises(ValueError, match=r"^row 2 is a tuple"):
        client.import_rows("numbers", [*rows([0]), (1, "")])
    with pytest.raises(ZeroDivisionError):
        client.import_rows("numbers", rows(1 // key for key in [1, 0]))


def test_imported_events_are_jobs_only_on_request(client):
    jobs = []
    client.worker("greet", events=["registered"])(lambda job: jobs.append(job.data))
    client.import_rows("old", rows(range(8)))
    client.import_rows("new", rows([8]), jobs=True)
    client.wait_for_jobs()
    assert jobs == [b"8"]


def test_a_trimmed_log_needs_marks_from_before_the_first_run(node, waltz_program):
    with waltz.connect(node) as client:
        client.append(0, "live")
        trim = ["admin", "partition", "trim", "--partition=0", "--to=0", "--yes", f"--server={node}"]
        subprocess.run([waltz_program, *trim], check=True, capture_output=True)
        with pytest.raises(waltz.Trimmed, match=r"they end at 0=0$"):
            client.import_rows("numbers", rows(range(4)))
        assert client.import_rows("numbers", rows(range(4)), since={0: 0}) == (4, 4, 4)
