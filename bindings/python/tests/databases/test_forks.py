"""Workers of a preforking server never use or close the database connections of their parent."""

from concurrent.futures import ThreadPoolExecutor

import pytest

# Each of these defines `database`, and `backend()`, which returns the server process behind a snapshot.
DB_API = """
def apply(transaction, rows):
    rows.execute("INSERT INTO applied VALUES (%s)", (transaction.id,))

database = waltz.Database(lambda: psycopg.connect(os.environ["CONNINFO"]), apply, events=["*"], trials=False)

def backend(decision=None):
    with database.snapshot(decision) as rows:
        return rows.execute("SELECT pg_backend_pid()").fetchone()[0]
"""

SQLALCHEMY = """
import sqlalchemy, waltz.sqlalchemy

def apply(transaction, session):
    session.execute(sqlalchemy.text("INSERT INTO applied VALUES (:id)"), {"id": transaction.id})

engine = sqlalchemy.create_engine("postgresql+psycopg://", creator=lambda: psycopg.connect(os.environ["CONNINFO"]))
database = waltz.sqlalchemy.Database(engine, apply, events=["*"], trials=False, owned_tables=["applied"])

def backend(decision=None):
    with database.snapshot(decision) as session:
        in_snapshot = session.scalar(sqlalchemy.text("SELECT pg_backend_pid()"))
    with engine.connect() as connection:
        return f"{in_snapshot} {connection.scalar(sqlalchemy.text('SELECT pg_backend_pid()'))}"
"""

DJANGO = """
import django, django.conf, django.core.management, django.db, waltz.django

options = psycopg.conninfo.conninfo_to_dict(os.environ["CONNINFO"])
default = {"ENGINE": "django.db.backends.postgresql", "NAME": options["dbname"], "OPTIONS": options}
owned = {"OWNED_MODELS": ["contenttypes"]}
apps = ["django.contrib.contenttypes", "waltz.django"]
django.conf.settings.configure(DATABASES={"default": default}, INSTALLED_APPS=apps, WALTZ=owned)
django.setup()
django.core.management.call_command("migrate", verbosity=0)

# No installed app has the table.
waltz.django._database.required_owned_tables = lambda: ["applied"]

def apply(transaction):
    django.db.connection.cursor().execute("INSERT INTO applied VALUES (%s)", (transaction.id,))

database = waltz.django.Database(apply, events=["*"], trials=False)

def backend(decision=None):
    with database.snapshot(decision):
        return django.db.connection.cursor().execute("SELECT pg_backend_pid()").fetchone()[0]
"""

APPLICATION = """
import os, psycopg, waltz
{setup}
# The parent has used the database, so its connections are open during the fork.
database.position(0)
parent = str(backend())

client = waltz.PerProcess(lambda: waltz.connect(os.environ["NODE"], callbacks=database, partitions=[0]))

def decide(decision):
    decision.append("x", read_locks=[waltz.Lock("nothing", 0)])
    return backend(decision)

def application(environ, start_response):
    body = parent if environ["PATH_INFO"] == "/parent" else str(client.get().submit(0, decide).value)
    start_response("200 OK", [])
    return [body.encode()]
"""


@pytest.mark.parametrize(
    ("server", "setup"),
    [
        pytest.param("gunicorn", DB_API, id="gunicorn-dbapi"),
        pytest.param("gunicorn-gevent", DB_API, id="gevent-dbapi"),
        pytest.param("uwsgi", DB_API, id="uwsgi-dbapi"),
        pytest.param("gunicorn", SQLALCHEMY, id="gunicorn-sqlalchemy"),
        pytest.param("uwsgi", SQLALCHEMY, id="uwsgi-sqlalchemy"),
        pytest.param("gunicorn", DJANGO, id="gunicorn-django"),
    ],
)
def test_preloaded_workers_apply_each_transaction_once(web_server, node, postgres, server, setup):
    postgres.execute("CREATE TABLE applied (id INTEGER)")
    environment = {"CONNINFO": postgres.conninfo, "NODE": node}
    with (
        web_server(server, APPLICATION.format(setup=setup), workers=4, env=environment) as get,
        ThreadPoolExecutor(8) as requests,
    ):
        of_workers = set(" ".join(requests.map(get, ["/submit"] * 80)).split())
        of_parent = set(get("/parent").split())
        alive = {str(pid) for (pid,) in postgres.execute("SELECT pid FROM pg_stat_activity")}
    assert of_parent <= alive
    assert of_parent.isdisjoint(of_workers)
    [(next_id,)] = postgres.execute("SELECT next_id FROM waltz_marks WHERE partition_id = 0")
    assert next_id >= 80
    assert postgres.execute("SELECT id FROM applied ORDER BY id") == [(id,) for id in range(next_id)]


CHILDREN = """
import gc, os, sys, psycopg, waltz

class ClosesWhenCollected(psycopg.Connection):
    '''Like the connections of mysqlclient.'''
    def __del__(self):
        self.close()

def read(rows):
    return rows.execute("SELECT pg_backend_pid(), now()").fetchone()

database = waltz.Database(lambda: ClosesWhenCollected.connect(sys.argv[1]), print, events=["*"], trials=False)
with database.snapshot() as rows:
    with database.snapshot() as other:
        idle, _ = read(other)
    before = read(rows)
    if child := os.fork():
        assert os.waitpid(child, 0)[1] == 0
        assert read(rows) == before, "the child has ended the transaction"
        with database.snapshot() as other:
            assert read(other)[0] == idle, "the child has closed the idle connection"
    else:
        try:
            read(rows)
            os._exit(1)
        except waltz.DatabaseError:
            pass
database.close()
del database, rows, other
gc.collect()
"""


def test_a_child_that_closes_the_database_and_exits_leaves_its_parents_sessions_intact(run_program, postgres):
    run_program(CHILDREN, postgres.conninfo)
