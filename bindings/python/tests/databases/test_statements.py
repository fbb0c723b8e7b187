"""What `apply` and snapshots of `Database` may do, and what is refused."""

import contextlib
import sqlite3
import weakref

import psycopg
import psycopg2
import psycopg2.sql
import pymysql
import pytest

import waltz

from .layers import UNTRIED

TABLE = "CREATE TABLE IF NOT EXISTS applied (id INTEGER)"


def apply_all(connect, apply, transactions, **options):
    with contextlib.closing(waltz.Database(connect, apply, tables=TABLE, **UNTRIED | options)) as database:
        database.position(0)
        while transactions:
            transactions = transactions[database.apply_some(transactions) :]


def then(action, *, at=1):
    """An `apply` that inserts a row, and calls `action` for one transaction."""

    def apply(transaction, statements):
        statements.execute(f"INSERT INTO applied VALUES ({transaction.id})")
        if transaction.id == at:
            action(statements)

    return apply


def state(store):
    """The applied ids, and the stored `next_id`."""
    ids = [id for (id,) in store.execute("SELECT id FROM applied ORDER BY id")]
    return ids, store.execute("SELECT next_id FROM waltz_marks WHERE partition_id = 0")[0][0]


@pytest.mark.parametrize(
    "sql", ["ANALYZE TABLE applied", "BEGIN", "SET autocommit=1", "SET @@autocommit=1", "# a comment\nCOMMIT"]
)
def test_statements_that_commit_on_mysql_are_refused(mariadb, transactions, sql):
    with pytest.raises(waltz.DatabaseError):
        apply_all(mariadb.connect, then(lambda statements: statements.execute(sql)), transactions)
    assert state(mariadb) == ([0], 1)


@pytest.mark.parametrize(
    "action",
    [
        lambda cursor: cursor.execute("COMMIT"),
        lambda cursor: cursor.executemany("COMMIT", [()]),
        lambda cursor: cursor.connection.commit(),
        lambda cursor: cursor.connection.cursor().execute("COMMIT"),
        lambda cursor: setattr(cursor.connection, "autocommit", True),
        lambda cursor: contextlib.ExitStack().enter_context(cursor.connection),
    ],
    ids=["execute", "executemany", "commit", "new cursor", "autocommit", "with"],
)
def test_the_returned_cursor_is_guarded(store, transactions, action):
    with pytest.raises(waltz.DatabaseError):
        apply_all(store.connect, then(lambda statements: action(statements.execute("SELECT 1"))), transactions)
    assert state(store) == ([0], 1)


def test_a_script_is_refused_because_sqlite3_commits_before_it(sqlite, transactions):
    script = then(lambda statements: statements.execute("SELECT 1").executescript("SELECT 2"))
    with pytest.raises(waltz.DatabaseError, match="executescript"):
        apply_all(sqlite.connect, script, transactions)
    assert state(sqlite) == ([0], 1)


@pytest.mark.parametrize("driver", [psycopg, psycopg2])
@pytest.mark.parametrize("form", ["bytes", "composed"])
def test_sql_that_is_not_a_str_runs_behind_the_guard(postgres, transactions, driver, form):
    convert = str.encode if form == "bytes" else lambda text: driver.sql.Composed([driver.sql.SQL(text)])

    def apply(transaction, statements):
        statements.execute(convert("INSERT INTO applied VALUES (%s)"), (transaction.id,))
        if transaction.id == 1:
            statements.execute(convert("SELECT 1; COMMIT"))

    with pytest.raises(waltz.DatabaseError, match="COMMIT"):
        apply_all(lambda: driver.connect(postgres.conninfo), apply, transactions)
    assert state(postgres) == ([0], 1)


def test_the_returned_cursor_behaves_as_that_of_the_driver(store):
    with contextlib.closing(store.connect()) as connection:
        cursor_class = type(connection.cursor())
    with (
        contextlib.closing(waltz.Database(store.connect, then(None), **UNTRIED)) as database,
        database.snapshot() as rows,
    ):
        cursor = rows.execute("SELECT 1 AS one UNION SELECT 2 ORDER BY 1")
        assert isinstance(cursor, cursor_class)
        assert cursor.description[0][0] == "one"
        assert (next(cursor), list(cursor)) == ((1,), [(2,)])
        cursor.execute("SELECT 3")
        assert list(cursor.fetchall()) == [(3,)]
    with pytest.raises(waltz.DatabaseError, match="is over"):
        cursor.execute("SELECT 4")


@pytest.fixture(params=["sqlite3", "psycopg", "psycopg2", "pymysql"])
def driver_database(request, new_store):
    """The module of each driver, and a `Database` that uses it."""
    module = {"sqlite3": sqlite3, "psycopg": psycopg, "psycopg2": psycopg2, "pymysql": pymysql}[request.param]
    store = new_store({sqlite3: "sqlite", pymysql: "mariadb"}.get(module, "postgres"))
    connect = (lambda: psycopg2.connect(store.conninfo)) if module is psycopg2 else store.connect
    with contextlib.closing(waltz.Database(connect, then(None), **UNTRIED)) as database:
        yield module, database


def test_guarded_objects_keep_their_identity_and_attributes(driver_database):
    module, database = driver_database
    with database.snapshot() as rows:
        cursor = rows.execute("SELECT 1 UNION SELECT 2 UNION SELECT 3")
        connection = cursor.connection
        assert connection is cursor.connection is connection.cursor().connection
        assert len({connection, rows.execute("SELECT 1").connection}) == 1
        assert iter(cursor) is cursor is weakref.ref(cursor)()
        assert hasattr(connection, "commit") and "fetchone" in dir(cursor)
        assert connection.IntegrityError is module.IntegrityError
        cursor.arraysize = 2
        assert len(cursor.fetchmany()) == 2
        with pytest.raises(module.DatabaseError):
            cursor.execute("SELECT * FROM missing")


def test_a_cursor_is_a_context_manager_if_that_of_the_driver_is(driver_database):
    module, database = driver_database
    expected = pytest.raises(TypeError) if module is sqlite3 else contextlib.nullcontext()
    with database.snapshot() as rows, expected, rows.execute("SELECT 1") as cursor:
        assert list(cursor) == [(1,)]
        with pytest.raises(waltz.DatabaseError, match="COMMIT"):
            cursor.execute("COMMIT")


def test_a_connection_cannot_be_used_or_changed_after_its_transaction(driver_database):
    _, database = driver_database
    with database.snapshot() as rows:
        connection = rows.execute("SELECT 1").connection
    with pytest.raises(waltz.DatabaseError, match="is over"):
        connection.cursor()
    with pytest.raises(waltz.DatabaseError, match="is over"):
        connection.row_factory = None


def test_iteration_does_not_end_at_a_row_that_is_none(postgres):
    database = waltz.Database(postgres.connect, then(None), **UNTRIED)
    with contextlib.closing(database), database.snapshot() as rows:
        cursor = rows.execute("SELECT 1").connection.cursor(row_factory=psycopg.rows.scalar_row)
        assert list(cursor.execute("VALUES (1), (NULL), (3)")) == [1, None, 3]


def test_a_stream_cannot_start_after_its_transaction(postgres):
    with contextlib.closing(waltz.Database(postgres.connect, then(None), **UNTRIED)) as database:
        with database.snapshot() as rows:
            assert list(rows.execute("SELECT 1").stream("VALUES (1), (2)")) == [(1,), (2,)]
            late = rows.execute("SELECT 1").stream("SELECT 2")
        with pytest.raises(waltz.DatabaseError, match="is over"):
            next(late)


def test_changing_the_isolation_level_is_refused_because_psycopg2_rolls_back(postgres, transactions):
    change = then(lambda statements: statements.execute("SELECT 1").connection.set_isolation_level(1))
    with pytest.raises(waltz.DatabaseError, match="set_isolation_level"):
        apply_all(lambda: psycopg2.connect(postgres.conninfo), change, transactions)
    assert state(postgres) == ([0], 1)


def test_the_error_of_a_generator_of_parameters_is_the_applications(store, transactions):
    def parameters(id):
        yield (id,)
        if id == 1:
            raise FileNotFoundError

    def apply(transaction, statements):
        sql = f"INSERT INTO applied VALUES ({'?' if store.kind == 'sqlite' else '%s'})"
        statements.execute("SELECT 1").executemany(sql, parameters(transaction.id))

    with pytest.raises(FileNotFoundError):
        apply_all(store.connect, apply, transactions, patience=0.05)
    assert state(store) == ([0], 1)


def test_an_application_cannot_recover_from_exhausted_locks(postgres, transactions):
    """Otherwise its rows would depend on the size of the batch."""

    def apply(transaction, statements):
        statements.execute("SAVEPOINT own")
        try:
            statements.execute("SELECT pg_advisory_xact_lock(%s)", (transaction.id,))
            statements.execute(
                "DO $$ BEGIN IF (SELECT count(*) > 1 FROM pg_locks WHERE pid = pg_backend_pid() AND"
                " locktype = 'advisory' AND objsubid = 1) THEN RAISE out_of_memory; END IF; END $$"
            )
            statements.execute(f"INSERT INTO applied VALUES ({transaction.id})")
        except psycopg.Error:
            statements.execute("ROLLBACK TO SAVEPOINT own")

    apply_all(postgres.connect, apply, transactions)
    assert state(postgres) == ([0, 1, 2], 3)


def test_callproc_is_refused_on_mysql(mariadb, transactions):
    mariadb.execute("CREATE PROCEDURE note() COMMIT")
    with pytest.raises(waltz.DatabaseError, match="CALL"):
        apply_all(mariadb.connect, then(lambda rows: rows.execute("SELECT 1").callproc("note")), transactions)
    assert state(mariadb) == ([0], 1)


def test_rows_may_be_mappings_and_connections_may_autocommit(postgres, transactions):
    def connect():
        return postgres.connect(row_factory=psycopg.rows.dict_row, autocommit=True)

    with pytest.raises(ZeroDivisionError):
        apply_all(connect, then(lambda _: 1 / 0, at=2), transactions)
    assert state(postgres) == ([0, 1], 2)


def test_dialect_names_the_database_of_an_unknown_driver(sqlite, transactions):
    class Cursor(sqlite3.Cursor):
        connection = None

    class Unknown:
        def __init__(self):
            inner = sqlite.connect()
            self.cursor = lambda: inner.cursor(Cursor)
            self.commit, self.rollback, self.close = inner.commit, inner.rollback, inner.close

    with pytest.raises(waltz.DatabaseError, match="`dialect` takes"):
        waltz.Database(Unknown, then(None), **UNTRIED)
    apply_all(Unknown, then(None, at=None), transactions, dialect="sqlite")
    assert state(sqlite) == ([0, 1, 2], 3)


async def coroutine(transaction, statements):
    statements.execute("INSERT INTO applied VALUES (0)")


def generator(transaction, statements):
    yield statements.execute("INSERT INTO applied VALUES (0)")


async def async_generator(transaction, statements):
    yield statements.execute("INSERT INTO applied VALUES (0)")


@pytest.mark.parametrize("apply", [coroutine, generator, async_generator])
def test_an_apply_whose_body_would_not_run_is_refused(sqlite, transactions, apply):
    with pytest.raises(TypeError, match="`apply`"):
        waltz.Database(sqlite.connect, apply, **UNTRIED)
    with pytest.raises(TypeError, match="`apply`"):
        apply_all(sqlite.connect, lambda *arguments: apply(*arguments), transactions)
    assert state(sqlite) == ([], 0)
