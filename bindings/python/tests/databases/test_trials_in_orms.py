"""What an ORM keeps between statements must not pass from one decision of a trial to the next."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import IntegrityError, connection, connections
from django.db import transaction as db_transaction
from django.test import override_settings
from sqlalchemy import create_engine, event, text
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

import waltz
import waltz.django
from waltz._clients.declarations import Declarations
from waltz.sqlalchemy import Database, Service

from .layers import UNCONTENDED, configure_django, owning_in_django

TABLE = "CREATE TABLE counters (id INTEGER PRIMARY KEY, n INTEGER CHECK (n >= 0))", "INSERT INTO counters VALUES (1, 0)"


class Base(DeclarativeBase):
    pass


class Counter(Base):
    __tablename__ = "counters"
    id: Mapped[int] = mapped_column(primary_key=True)
    n: Mapped[int]


def outcomes(submit, decisions):
    with ThreadPoolExecutor(len(decisions)) as threads:
        calls = [threads.submit(submit, 0, decide) for decide in decisions]
    return [call.exception() or call.result().value for call in calls]


@pytest.fixture
def engine(postgres):
    postgres.execute(*TABLE)
    return create_engine("postgresql+psycopg://", creator=postgres.connect)


@pytest.fixture
def service(engine, cluster):
    def apply(transaction, session):
        session.get_one(Counter, 1).n = int(transaction.data)

    return Service(Database(engine, apply, owned_tables=[Counter], events=["*"]), server=cluster)


def increment(decision, session):
    counter = session.get_one(Counter, 1)
    decision.append(str(counter.n + 1), read_locks=UNCONTENDED)
    return counter


def test_each_decision_has_a_session_of_its_own(service):
    def change(_, session):
        session.get_one(Counter, 1).n = 100

    def roll_back(_, session):
        session.rollback()

    def commit(_, session):
        session.connection().commit()

    with service:
        results = outcomes(service.submit, [increment, change, increment, roll_back, increment, commit, increment])
    assert sorted(counter.n for counter in results[::2]) == [0, 1, 2, 3]
    assert all(isinstance(error, waltz.DatabaseError) for error in results[1::2])


def test_the_settings_of_begin_listeners_last_for_the_trial(service, engine):
    event.listen(engine, "begin", lambda begun: begun.exec_driver_sql("SELECT set_config('app.tenant', 'a', true)"))
    settings = text("SELECT current_setting('app.tenant'), current_setting('transaction_isolation')")
    with service:
        assert service.submit(0, lambda _, session: session.execute(settings).one()).value == ("a", "serializable")
        service.client.append(0, "5")
        with service.database.snapshot() as session:
            assert session.execute(settings).one() == ("a", "repeatable read")
        assert service.submit(0, increment).value.n == 5


def test_the_final_decision_of_a_job_gets_a_session(service, postgres):
    service.worker("count", events=["asked"], snapshot=False)(lambda job: job.finish_with(increment))
    with service:
        service.client.append(0, "5", event="asked")
        service.client.wait_for_jobs()
    assert postgres.execute("SELECT n FROM counters") == [(6,)]


@pytest.fixture
def hooks(postgres, cluster, monkeypatch):
    """Configures Django. Each `on_commit` hook of `apply` adds its transaction's number to this list."""
    ran = []

    def apply(transaction):
        number = int(transaction.data)
        db_transaction.on_commit(lambda: ran.append(number))
        connection.cursor().execute("UPDATE counters SET n = %s", [number])
        # Reading the time makes the trial roll back, so that the transaction is applied again from the log.
        assert number % 2 or transaction.time

    postgres.execute(*TABLE)
    configure_django(postgres)
    monkeypatch.setattr("waltz.django._service.declarations", Declarations(["job"], can_await=False))
    with (
        override_settings(WALTZ={"APPLY": apply, "EVENTS": ["*"], "CLIENT": {"server": cluster}}),
        owning_in_django("counters"),
    ):
        yield ran
    connections.close_all()


def increment_in_django(decision):
    assert connection.in_atomic_block
    with db_transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SELECT n FROM counters")
        decision.append(str(cursor.fetchone()[0] + 1), read_locks=UNCONTENDED)


def test_on_commit_hooks_run_once_and_only_for_committed_transactions(hooks):
    failing = [
        lambda decision: decision.append("-1"),
        lambda _: db_transaction.on_commit(lambda: hooks.append(-2)),
        lambda _: db_transaction.set_rollback(True),
    ]
    results = outcomes(waltz.django.submit, [*failing, *[increment_in_django] * 4])
    waltz.django.close()
    assert [type(error) for error in results[:3]] == [IntegrityError, waltz.DatabaseError, waltz.DatabaseError]
    assert hooks == [1, 2, 3, 4]


def test_a_snapshot_that_a_decision_leaves_open_ends_with_it(hooks):
    def decide(decision):
        left_open.enter_context(waltz.django.snapshot(decision))
        increment_in_django(decision)
        return connection.cursor()

    with contextlib.ExitStack() as left_open:
        cursor = waltz.django.client().submit(0, decide).value
        assert not connection.in_atomic_block
        with pytest.raises(waltz.DatabaseError, match="is over"):
            cursor.execute("DELETE FROM counters")


def test_the_final_decision_of_a_job_runs_in_a_snapshot(hooks, postgres):
    waltz.django.worker("count", events=["asked"])(lambda job: job.finish_with(increment_in_django))
    waltz.django.start_workers()
    waltz.django.client().append(0, "5", event="asked")
    waltz.django.client().wait_for_jobs()
    assert postgres.execute("SELECT n FROM counters") == [(6,)]
