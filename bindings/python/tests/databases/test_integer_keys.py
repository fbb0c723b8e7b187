"""The guide's two recipes for integer keys, under concurrent callers and with the replay and lock checks."""

import contextlib
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy
from django.db import connection, connections, models
from sqlalchemy import orm

import waltz
import waltz.django
import waltz.sqlalchemy

from .layers import configure_django, owning_in_django

CALLS = 12


class Counter(models.Model):
    name = models.CharField(primary_key=True, max_length=20)
    last = models.BigIntegerField(default=0)

    class Meta:
        app_label = "tests"
        db_table = "counters"


class Loan(models.Model):
    """Its key is Django's usual `AutoField`, which takes a given value too."""

    book = models.CharField(max_length=20)

    class Meta:
        app_label = "tests"
        db_table = "loans"


def lend(decision, book):
    counter = Counter.objects.filter(name="loan").first()
    loan = {"id": counter.last + 1 if counter else 1, "book": book}
    decision.append(json.dumps(loan), event="library.lent", write_locks=[waltz.Lock("counter", "loan")])
    return loan["id"]


def apply(transaction):
    if transaction.event == "library.lent":
        loan = Loan.objects.create(**json.loads(transaction.data))
        counter, _ = Counter.objects.get_or_create(name="loan")
        counter.last = max(counter.last, loan.id)
        counter.save()


def key_of(partition, transaction_id):
    return (transaction_id + 1) * 100_000 + partition


class Base(orm.DeclarativeBase):
    pass


class CounterRow(Base):
    __tablename__ = "counters"
    name: orm.Mapped[str] = orm.mapped_column(primary_key=True)
    last: orm.Mapped[int]


class LoanRow(Base):
    __tablename__ = "loans"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    book: orm.Mapped[str]


def lend_in_session(decision, session, book):
    counter = session.get(CounterRow, "loan")
    loan = {"id": counter.last + 1 if counter else 1, "book": book}
    decision.append(json.dumps(loan), event="library.lent", write_locks=[waltz.Lock("counter", "loan")])
    return loan["id"]


def apply_in_session(transaction, session):
    loan = LoanRow(**json.loads(transaction.data))
    counter = session.get(CounterRow, "loan") or CounterRow(name="loan", last=0)
    counter.last = max(counter.last, loan.id)
    session.add_all([loan, counter])


@pytest.fixture(params=[False, True], ids=["without trials", "with trials"])
def trials(request):
    return request.param


@contextlib.contextmanager
def django_client(store, cluster, apply, trials):
    configure_django(store)
    with connection.schema_editor() as editor:
        editor.create_model(Counter)
        editor.create_model(Loan)
    try:
        with (
            owning_in_django("counters", "loans"),
            contextlib.closing(waltz.django.Database(apply, trials=trials, events=["*"])) as database,
            waltz.connect(cluster, callbacks=database, checks=True) as client,
        ):
            yield client, database
    finally:
        connections.close_all()


def lend_concurrently(store, call):
    """Returns the keys that `call(number)` has reported, and checks that each names its caller's row."""
    with ThreadPoolExecutor(4) as callers:
        keys = list(callers.map(call, range(CALLS)))
    assert dict(store.execute("SELECT id, book FROM loans")) == {key: str(number) for number, key in enumerate(keys)}
    assert len(set(keys)) == CALLS
    return sorted(keys)


def test_a_counter_numbers_rows_without_gaps_in_django(postgres, cluster, trials):
    with django_client(postgres, cluster, apply, trials) as (client, database):

        def call(number):
            def decide(decision):
                with database.snapshot(decision):
                    return lend(decision, str(number))

            return client.submit(0, decide).value

        assert lend_concurrently(postgres, call) == list(range(1, CALLS + 1))


def test_a_counter_numbers_rows_without_gaps_in_sqlalchemy(postgres, cluster, trials):
    engine = sqlalchemy.create_engine("postgresql+psycopg://", creator=postgres.connect)
    Base.metadata.create_all(engine)
    engine.dispose()
    database = waltz.sqlalchemy.Database(
        engine, apply_in_session, trials=trials, owned_tables=[CounterRow, LoanRow], events=["*"]
    )
    with waltz.sqlalchemy.Service(database, server=cluster, checks=True) as service:

        def call(number):
            return service.submit(0, lambda decision, session: lend_in_session(decision, session, str(number))).value

        assert lend_concurrently(postgres, call) == list(range(1, CALLS + 1))


def test_the_position_in_the_log_is_a_key_across_partitions(postgres, cluster, trials):
    def apply_by_position(transaction):
        Loan.objects.create(id=key_of(transaction.partition, transaction.id), book=transaction.data.decode())

    with django_client(postgres, cluster, apply_by_position, trials) as (client, _):

        def call(number):
            partition = number % 2
            decided = client.submit(partition, lambda decision: decision.append(str(number), event="library.lent"))
            return key_of(partition, decided.id)

        lend_concurrently(postgres, call)
