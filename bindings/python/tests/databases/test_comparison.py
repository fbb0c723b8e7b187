"""Compares the copy of a rebuild with the serving database, and checks what else warns of a copy that would differ."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import waltz
from waltz._sql.comparison import compare

from ..runs import IS_LONG
from .layers import MARIADB, POSTGRES, SQLITE, UNTRIED

DIGITS = "(" + " UNION ALL ".join(f"SELECT {digit} d" for digit in range(10)) + ")"
GENERATED = {"sqlite": "INTEGER", "postgres": "SERIAL", "mariadb": "INTEGER AUTO_INCREMENT"}
WALLETS = "CREATE TABLE wallets (id INTEGER PRIMARY KEY, balance INTEGER, owner VARCHAR(40))"


def numbers(digits):
    """A subquery with the column `n`, from 0 to below `10**digits`."""
    total = " + ".join(f"d{place}.d * {10**place}" for place in range(digits))
    return f"(SELECT {total} n FROM {', '.join(f'{DIGITS} d{place}' for place in range(digits))}) numbers"


def execute(transaction, statements):
    statements.execute(transaction.data.decode())


def catch_up(rebuild):
    assert any(progress.caught_up for progress in itertools.islice(rebuild, 120))


def cells(comparison):
    return [(one.table, one.row, one.column, one.original, one.copy) for one in comparison.differences]


@pytest.fixture
def opened():
    """`opened(store)` returns callbacks that execute the data of each transaction."""
    with contextlib.ExitStack() as at_end:
        yield lambda store, **options: at_end.enter_context(
            contextlib.closing(waltz.Database(store.connect, execute, **UNTRIED | options))
        )


@pytest.fixture
def other(store, new_store):
    return new_store(store.kind)


@pytest.fixture
def compared(store, other, opened):
    """Compares `store` with `other` as they are."""
    original, copy = opened(store), opened(other)
    return lambda tables=(), ignore=(): compare(original._marks, copy._marks, tables, ignore)


@contextlib.contextmanager
def load(client):
    """Keeps changing a row in each partition."""

    def write():
        for partition in itertools.takewhile(lambda _: not stop.wait(0.005), itertools.cycle(range(4))):
            client.append(partition, f"UPDATE wallets SET balance = balance + 1 WHERE id = {partition}")

    stop = threading.Event()
    with ThreadPoolExecutor() as threads:
        writing = threads.submit(write)
        try:
            yield
        finally:
            stop.set()
            writing.result()


def test_under_load_one_changed_cell_is_found_and_nothing_in_an_equal_copy(store, other, opened, cluster):
    digits = 5 if IS_LONG else 3
    for one in store, other:
        one.execute(WALLETS, f"INSERT INTO wallets SELECT n, 0, 'Ada' FROM {numbers(digits)} ORDER BY n")
    serving, edited = opened(store), int("7" * digits)
    with (
        waltz.connect(cluster, callbacks=serving) as client,
        # A partition that is held back must not occupy the only thread.
        waltz.rebuild("v2", opened(other), cluster, threads=1) as rebuild,
    ):
        catch_up(rebuild)
        with load(client):
            comparison = rebuild.compare(serving)
            assert comparison.equal, comparison
            assert str(comparison) == f"the copy is equal: {10**digits} rows in 1 table"
            store.execute(f"UPDATE wallets SET owner = 'ada' WHERE id = {edited}")
            assert cells(rebuild.compare(serving)) == [("wallets", f"id = {edited}", "owner", "ada", "Ada")]
        catch_up(rebuild)


def test_the_likely_cause_is_named(store, other, compared):
    generated, token = f"{GENERATED[store.kind]} PRIMARY KEY", "'023e4567-089b-02d3-0456-02661417400"
    plain = "id VARCHAR(40) PRIMARY KEY, v VARCHAR(40)"
    cases = [
        (f"id {generated}, v TEXT", "(1, 'Ada'), (2, 'Bo')", "(2, 'Ada'), (3, 'Bo')", "id = 1", "id", "generated id"),
        (f"id {generated}, v TEXT", "(1, 'Ada'), (2, 'Bo')", "(2, 'Ada'), (1, 'Bo')", "id = 1", "id", "generated id"),
        (plain, f"({token}1', 'a')", f"({token}2', 'a')", f'id = "{token[1:]}1"', "id", "random"),
        ("id INT PRIMARY KEY, v TIMESTAMP", "(1, '2020-01-01')", "(1, '2026-01-01')", "id = 1", "v", "clock"),
        (plain, "('1', 'Oslo')", "('1', NULL)", "id = 1", "v", "Keep related tables on one partition"),
        (plain, "('1', 'a'), ('10', 'b'), ('9', 'c')", "('1', 'a')", "id = 9", None, "inserted outside"),
        ("v INT", "(1)", "(1), (1), (1)", "v = 1", None, "deleted outside"),
        (plain, "('1', 'a')", "('1', 'a ')", "id = 1", "v", "changed outside"),
    ]
    for number, (columns, *rows, _, _, _) in enumerate(cases):
        for one, values in zip((store, other), rows, strict=True):
            one.execute(f"CREATE TABLE t{number} ({columns})", f"INSERT INTO t{number} VALUES {values}")
    for found, (*_, row, column, cause) in zip(compared().differences, cases, strict=True):
        assert (found.row, found.column) == (row, column)
        assert cause in found.cause


def test_every_kind_of_key_is_paged_through(store, other, compared):
    text = "CONCAT('ü''%?:\\\\', n)" if store.kind == "mariadb" else "'ü''%?:\\' || n"
    pair = "(a INT, b VARCHAR(20), v INT, PRIMARY KEY (a, b))"
    tables = {"pair": pair, "keyless": "(a INT, b VARCHAR(20), v INT)"}
    tables["special"] = {
        "sqlite": f"{pair} WITHOUT ROWID",
        "postgres": f"{pair} PARTITION BY LIST (a); CREATE TABLE part PARTITION OF special DEFAULT",
        "mariadb": pair.replace("a INT", "a ENUM('z', 'y', 'x')"),
    }[store.kind]
    for name, columns in tables.items():
        for one, order in (store, "ASC"), (other, "DESC"):
            rows = f"SELECT n % 3 + 1, {text}, n FROM {numbers(3)} ORDER BY n {order}"
            one.execute(f"CREATE TABLE {name} {columns}", f"INSERT INTO {name} {rows}")
    assert str(compared()) == "the copy is equal: 3000 rows in 3 tables"
    other.execute(*(f"UPDATE {name} SET v = 0 WHERE v = 998" for name in tables))
    assert [cell[2:] for cell in cells(compared())] == [("v", "998", "0")] * 3


def test_small_changes_of_every_kind_of_value_are_found(store, other, compared):
    is_postgres, long = store.kind == "postgres", "é" * 3000
    values = [
        ("TEXT", f"'{long}a'", f"'{long}b'"),
        ("TEXT", "''", "NULL"),
        ("TEXT", "'N,'',''🙂'", "'N,'',''🙃'"),
        ("FLOAT", "1.000001", "1.000002"),
        ("DOUBLE PRECISION", "0.3", "0.30000000000000004"),
        ("DECIMAL(9, 2)", "1.01", "1.02"),
        ("BOOLEAN", "true", "false"),
        ("JSON", "'[1]'", "'[2]'"),
        ("TIMESTAMP(6) NULL", "'2020-01-01 00:00:00.000001'", "'2020-01-01 00:00:00.000002'"),
        ("BYTEA", "'\\x00fe'", "'\\x00ff'") if is_postgres else ("BLOB", "x'00fe'", "x'00ff'"),
    ]
    table = "`Order 1`" if store.kind == "mariadb" else '"Order 1"'
    columns = ", ".join(f"c{number} {kind}" for number, (kind, *_) in enumerate(values))
    options = "CHARSET utf8mb4" if store.kind == "mariadb" else ""
    for side, one in enumerate([store, other], 1):
        one.execute(f"CREATE TABLE {table} (id INT PRIMARY KEY, {columns}) {options}")
        one.execute(f"INSERT INTO {table} VALUES (1, {', '.join(value[side] for value in values)})")
    ignored = []
    for number in range(len(values)):
        assert [one.column for one in compared(ignore=ignored).differences] == [f"c{number}"]
        ignored.append(f"Order 1.c{number}")
    assert compared(ignore=ignored).equal


def test_a_comparison_says_what_it_leaves_out_and_never_compares_a_table_with_itself(store, other, opened, compared):
    store.execute(WALLETS, "CREATE TABLE old (v INT)", "CREATE TABLE alembic_version (v INT)")
    other.execute(WALLETS.replace("owner", "town"))
    assert compared().not_compared == (
        "old (only in the original)",
        "wallets.owner (only in the original)",
        "wallets.town (only in the copy)",
    )
    with pytest.raises(ValueError, match='the copy has no table "old"'):
        compared(["old"])
    with pytest.raises(ValueError, match="orders=orders_v2"):
        compare(opened(store)._marks, opened(store)._marks, (), ())
    if store.kind != "sqlite":
        assert compare(opened(store)._marks, opened(store)._marks, [f"wallets={other.name}.wallets"], ()).tables == 1


def test_a_comparison_with_a_stopped_service_times_out_and_lets_the_copy_continue(new_store, opened, cluster, client):
    serving, copy = opened(new_store("sqlite")), opened(new_store("sqlite"))
    client.append(2, "SELECT 1")
    with waltz.rebuild("v2", copy, cluster) as rebuild:
        catch_up(rebuild)
        with pytest.raises(waltz.TimedOut, match="ahead by 1 in partition p2"):
            rebuild.compare(serving, timeout=0.1)
        with pytest.raises(ValueError, match="same marks table"):
            rebuild.compare(copy)
        client.append(2, "SELECT 1")
        catch_up(rebuild)


def test_a_comparison_holds_the_copy_back(sqlite, new_store, opened, cluster, client):
    pending = []

    def append_when_the_marks_are_read(statement):
        if "next_id" in statement and pending:
            client.append(2, pending.pop())

    def connect():
        connection = sqlite.connect(check_same_thread=False)
        connection.set_trace_callback(append_when_the_marks_are_read)
        return connection

    client.append(2, "SELECT 1")
    serving = waltz.Database(connect, execute, **UNTRIED)
    with contextlib.closing(serving), waltz.rebuild("v2", opened(new_store("sqlite")), cluster) as rebuild:
        serving.position(2)
        catch_up(rebuild)
        pending.append("SELECT 2")
        with pytest.raises(waltz.TimedOut, match="ahead by 1 in partition p2"):
            rebuild.compare(serving, timeout=0.5)
    assert not pending


@pytest.mark.parametrize(("name", "kind"), [one for one in POSTGRES + MARIADB + SQLITE if one[0] != "dbapi"])
def test_each_layer_compares_tables_of_one_database(name, kind, new_store, new_layer, opened, cluster):
    store = new_store(kind)
    layer = new_layer(name, store, owned_tables=["wallets"])
    for table, owner in ("wallets", "100%"), ("wallets_v2", "Bo"):
        store.execute(WALLETS.replace("wallets", table), f"INSERT INTO {table} VALUES (1, 0, '{owner}')")
    opened(store, marks="marks_v2")
    copy = layer._open(store, layer._adapted(layer._apply), {"marks": "marks_v2", "owned_tables": ["wallets_v2"]})
    with contextlib.ExitStack() as at_end:
        at_end.callback(layer.call, copy.close)
        start = waltz.rebuild_async if name.startswith("async") else waltz.rebuild
        rebuild = layer.call(start, "v2", copy, cluster, partitions=[0])
        at_end.callback(layer.call, rebuild.close)
        layer.call(layer.client.append, 0, "")
        comparison = layer.call(rebuild.compare, layer.database, tables="wallets=wallets_v2")
    assert cells(comparison) == [("wallets", "id = 1", "owner", "100%", "Bo")]


def test_a_rebuild_whose_partitions_wait_for_each_other_names_both(postgres, opened, cluster, client):
    postgres.execute("CREATE TABLE people (id INT PRIMARY KEY, friend INT REFERENCES people INITIALLY DEFERRED)")
    for partition, values in enumerate(["(1, 2)", "(2, 1)"]):
        client.append(partition, f"INSERT INTO people VALUES {values}")
    with waltz.rebuild("v2", opened(postgres), cluster) as rebuild:
        reports = (str(progress) for progress in itertools.islice(rebuild, 30))
        assert any("(friend)=(1)" in text and "(friend)=(2)" in text for text in reports)


def test_rows_that_exceed_the_size_of_a_page_are_all_read(store, other, compared):
    columns, options = range(12), "CHARSET utf8mb4" if store.kind == "mariadb" else ""
    values = ", ".join(f"'{'x' * 800 if store.kind == 'sqlite' else '🙂' * 200}'" for _ in columns)
    for one in store, other:
        one.execute(f"CREATE TABLE wide (id INT PRIMARY KEY, {', '.join(f'c{n} TEXT' for n in columns)}) {options}")
        one.execute(f"INSERT INTO wide SELECT n, {values} FROM {numbers(3)} WHERE n < 500")
    assert str(compared()) == "the copy is equal: 500 rows in 1 table"
