"""What `apply` and snapshots of `Database` may do, and what is refused."""

import contextlib
import sqlite3

import psycopg
import psycopg2
import psycopg2.sql
import pytest

import waltz

TABLE = "CREATE TABLE IF NOT EXISTS applied (id INTEGER)"


def apply_all(connect, apply, transactions, **options):
    with contextlib.closing(waltz.Database(connect, apply, tables=TABLE, **options)) as database:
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
    return ids, store.execute("SELECT next_id FROM waltz_marks")[0][0]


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
    ],
    ids=["execute", "executemany", "commit", "new cursor", "autocommit"],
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
    with contextlib.closing(waltz.Database(store.connect, then(None))) as database, database.snapshot() as rows:
        cursor = rows.execute("SELECT 1 AS one UNION SELECT 2 ORDER BY 1")
        assert isinstance(cursor, cursor_class)
        assert cursor.description[0][0] == "one"
        assert (next(cursor), list(cursor)) == ((1,), [(2,)])
        cursor.execute("SELECT 3")
        assert list(cursor.fetchall()) == [(3,)]
    with pytest.raises(waltz.DatabaseError, match="is over"):
        cursor.execute("SELECT 4")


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
        waltz.Database(Unknown, then(None))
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
        waltz.Database(sqlite.connect, apply)
    with pytest.raises(TypeError, match="`apply`"):
        apply_all(sqlite.connect, lambda *arguments: apply(*arguments), transactions)
    assert state(sqlite) == ([], 0)
