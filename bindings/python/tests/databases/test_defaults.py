"""With default settings, a service gets the right result or is refused before any harm is done."""

import contextlib
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import django.db
import pytest
import sqlalchemy
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.test import override_settings
from sqlalchemy.ext.asyncio import create_async_engine

import waltz
import waltz.django
import waltz.sqlalchemy
from waltz._clients.declarations import Declarations
from waltz.prometheus import Collector
from waltz.testing import MemoryKeyStore, TestCluster

from .layers import MARIADB, POSTGRES, SQLITE, Layer, configure_django, owning_in_django

SALES = "CREATE TABLE sales (cents INTEGER CHECK (cents > 0))"
TILL = waltz.Lock("till", 1)
GENERATED = {"sqlite": "INTEGER", "postgres": "SERIAL", "mariadb": "INTEGER AUTO_INCREMENT"}

each_layer = pytest.mark.parametrize("name", [name for name, _ in SQLITE])


def sale(cents):
    return f"INSERT INTO sales VALUES ({cents})"


def sales(store):
    return [cents for (cents,) in store.execute("SELECT cents FROM sales ORDER BY cents")]


def appending(sql, event="sold"):
    async def decide(decision):
        decision.append(sql, event=event)

    return decide


def execute(transaction, rows):
    rows.execute(transaction.data.decode())


@pytest.fixture
def shop(sqlite):
    sqlite.execute(SALES)
    return sqlite


@pytest.fixture
def serve(cluster, shop):
    """`with serve(apply) as client` runs an instance of the shop, with a DB-API driver."""

    @contextlib.contextmanager
    def start(apply, store=shop, **options):
        with (
            contextlib.closing(waltz.Database(store.connect, apply, **options)) as database,
            waltz.connect(cluster, callbacks=database, partitions=[0]) as client,
        ):
            client.database = database
            yield client

    return start


@each_layer
def test_a_value_that_the_table_refuses_fails_only_its_own_call(new_layer, name, shop):
    layer = new_layer(name, shop, applies=["sold"])
    with pytest.raises(Exception, match="CHECK constraint"):
        layer.submit(appending(sale(-1)))
    assert (layer.submit(appending(sale(5))).id, sales(shop)) == (0, [5])


@each_layer
@pytest.mark.parametrize("options", [{}, {"trials": False}], ids=str)
@pytest.mark.parametrize("passes_decision", [True, False])
def test_a_decision_that_has_read_has_to_name_a_lock(new_layer, name, shop, client, options, passes_decision):
    def selling(*locks):
        async def decide(decision):
            async with layer.snapshot(decision if passes_decision else None) as query:
                await query("SELECT sum(cents) FROM sales")
            decision.append(sale(5), event="sold", write_locks=locks)

        return decide

    layer = new_layer(name, shop, applies=["sold"], **options)
    with pytest.raises(waltz.Refused, match="names no read or write lock"):
        layer.submit(selling())
    assert layer.submit(selling(TILL)).id == 0


@each_layer
def test_apply_gets_only_its_events(new_layer, name, shop, client):
    client.append_group(0, [waltz.Draft(sale(100), event="sold"), waltz.Timer("expire", "a").after(3600, sale(100))])
    client.append(0, sale(1), event="viewed")
    client.append(0, "ada", event=waltz.ERASED)
    layer = new_layer(name, shop, applies=["sold"])
    assert (sales(shop), layer.client.applied(0)) == ([100], 3)


@each_layer
def test_one_function_gets_no_timer(new_layer, name, shop, client, monkeypatch):
    # A mapping would drop the timer by itself, because it has no function for it.
    monkeypatch.setattr(Layer, "_apply", Layer._execute)
    client.append_group(0, [waltz.Draft(sale(100), event="sold"), waltz.Timer("expire", "a").after(3600, sale(100))])
    new_layer(name, shop, events=["sold"], trials=True)
    assert sales(shop) == [100]


def test_one_function_gets_only_its_events(serve, client):
    seen = []
    for event in "sold", "viewed", waltz.ERASED, "waltz-timer":
        client.append(0, "", event=event)
    with serve(lambda transaction, _: seen.append(transaction.event), events=["sold"]) as service:
        service.flush()
    assert seen == ["sold"]


def test_a_batch_has_no_erasure_for_which_the_mapping_has_no_function(serve, client):
    batches = []
    for event in "sold", waltz.ERASED, "sold":
        client.append(0, "", event=event)
    with serve({"sold": execute}, apply_together=lambda batch, _: batches.append(batch)) as service:
        service.flush()
    assert {one.event for batch in batches for one in batch} == {"sold"}


def test_decrypt_is_refused_where_nothing_handles_erasures(serve):
    keys = MemoryKeyStore()
    with serve({"sold": execute}) as service:
        secret = waltz.Vault(service, keys).encrypt("ada", "secret")
        with pytest.raises((ValueError, waltz.WaltzError), match=waltz.ERASED):
            waltz.Vault(service, keys).decrypt(secret)
    with serve({"sold": execute, waltz.ERASED: execute}) as service:
        assert waltz.Vault(service, keys).decrypt(secret) == b"secret"


def test_a_transaction_without_an_event_stalls_until_it_is_declared(serve, shop, client, until):
    client.append(0, sale(5))
    with serve({"sold": execute}) as service:
        until(lambda: "(none)" in service.standstills.get(0, ""))
    with serve({"sold": execute, "(none)": execute}) as service:
        service.flush()
    assert sales(shop) == [5]


@pytest.mark.parametrize("options", [{}, {"trials": False}], ids=str)
def test_the_event_of_a_decision_has_to_be_applied_or_ignored(serve, shop, options):
    with serve({"sold": execute}, events=["viewed:ignored"], **options) as service:
        with pytest.raises(waltz.Refused, match="slod"):
            service.submit(0, lambda decision: decision.append(sale(5), event="slod"))
        assert service.submit(0, lambda decision: decision.append(sale(5), event="viewed")).id == 0
    assert sales(shop) == []


def test_an_event_that_the_database_has_passed_needs_a_confirmation(serve, shop, client, until):
    client.append(0, sale(1), event="refund")
    with serve({"sold": execute}) as service:
        service.flush()
    client.append(0, sale(2), event="refund")
    release = {"sold": execute, "refund": execute}
    with serve(release) as service:
        until(lambda: "refund:confirmed" in (service.health.problem or ""))
    with serve(release, events=["refund:confirmed"]) as service:
        service.flush()
    assert sales(shop) == [2]


def test_a_release_that_is_rolled_back_retires_its_event(serve, shop, client):
    with serve({"sold": execute, "refund": execute}) as service:
        service.flush()
    client.append(0, sale(1), event="refund")
    client.append(0, sale(2), event="sold")
    with serve({"sold": execute}, events=["refund:retired"]) as service:
        service.flush()
    assert sales(shop) == [2]


def test_the_trials_of_two_services_do_not_conflict(serve, new_store):
    runs, is_over = [], threading.Event()

    def keep_busy():
        while not is_over.is_set():
            busy.submit(0, lambda decision: decision.append("SELECT 1", event="viewed"))

    def sell(decision):
        with service.database.snapshot(decision) as rows:
            runs.append(rows.execute("SELECT count(*) FROM sales").fetchone())
        time.sleep(0.05)
        decision.append(sale(5), event="sold", write_locks=[TILL])

    with (
        serve({"sold": execute}) as service,
        serve({"viewed": execute}, new_store("sqlite")) as busy,
        ThreadPoolExecutor() as threads,
    ):
        load = threads.submit(keep_busy)
        try:
            assert service.submit(0, sell, timeout=30).applied
        finally:
            is_over.set()
        load.result()
    assert len(runs) == 1


@each_layer
def test_an_undeclared_table_fails_a_trial_but_stalls_nothing(new_layer, name, shop, client):
    shop.execute("CREATE TABLE notes (n INTEGER)")
    layer = new_layer(name, shop, applies=["sold"], owned_tables=["sales"])
    with pytest.raises(waltz.DatabaseError, match="notes"):
        layer.submit(appending("INSERT INTO notes VALUES (1)"))
    assert client.append(0, "INSERT INTO notes VALUES (2)", event="sold") == 0
    layer.call(layer.client.flush)
    assert shop.execute("SELECT n FROM notes") == [(2,)]


@pytest.mark.parametrize(("name", "store"), SQLITE + POSTGRES + MARIADB, indirect=["store"])
def test_a_generated_key_fails_a_trial_but_stalls_nothing(new_layer, name, store, client):
    key = f"id {GENERATED[store.kind]} PRIMARY KEY"
    references = "FOREIGN KEY (a) REFERENCES orders (id), FOREIGN KEY (b) REFERENCES orders (id)"
    store.execute(
        f"CREATE TABLE orders ({key}, cents INTEGER)",
        f"CREATE TABLE notes ({key}, cents INTEGER)",
        f"CREATE TABLE links ({key}, a INTEGER, b INTEGER, {references})",
    )
    layer = new_layer(name, store, applies=["sold"], generated_columns=["notes.id"])
    for _ in range(2):
        with pytest.raises(waltz.DatabaseError, match=r"orders\.id"):
            layer.submit(appending("INSERT INTO orders (cents) VALUES (5)"))
    for sql in "orders VALUES (100, 5)", "notes (cents) VALUES (5)", "links (a, b) VALUES (100, 100)":
        assert layer.submit(appending(f"INSERT INTO {sql}")).applied
    assert client.append(0, "INSERT INTO orders (cents) VALUES (6)", event="sold") == 3
    layer.call(layer.client.flush)
    assert store.execute("SELECT cents FROM orders ORDER BY cents") == [(5,), (6,)]


def test_hooks_run_only_for_what_is_committed_after_the_start(cluster, client, sqlite):
    def mail(transaction):
        django.db.transaction.on_commit(lambda: sent.append(transaction.id))

    sent = []
    for _ in range(5):
        client.append(0, "", event="joined")
    configure_django(sqlite)
    setting = override_settings(WALTZ={"APPLY": {"joined": mail}, "CLIENT": {"server": cluster}})
    with contextlib.closing(django.db.connection), owning_in_django("members"), setting:
        waltz.django.submit(0, lambda decision: decision.append("", event="joined"))
        waltz.django.client().wait_applied(0, client.append(0, "", event="joined"))
        metrics = {one.name: one.samples for one in Collector(waltz.django.client()).collect()}
    assert sent == [5, 6]
    assert sum(sample.value for sample in metrics["waltz_client_skipped_hooks"]) == 5


def test_only_a_serving_database_holds_back_retention_and_a_clone_has_its_own_consumer(
    waltz_program, node, store, new_store
):
    def opened(store):
        return contextlib.closing(waltz.Database(store.connect, {"sold": execute}, tables=[SALES]))

    def consumers_after_serving(database):
        with waltz.connect(node, callbacks=database, partitions=[0]) as service:
            service.submit(0, lambda decision: decision.append(sale(5), event="sold"))
        listing = subprocess.check_output([waltz_program, "consumer", "list", f"--server={node}"], text=True)
        return set(re.findall(r"database\.\S+", listing))

    with opened(store) as serving, opened(new_store(store.kind)) as replayed:
        [original] = consumers_after_serving(serving)
        waltz.replay(replayed, node)
        assert consumers_after_serving(serving) == {original}
    with opened(clone := new_store(store.kind)) as cloned:
        marks = store.execute("SELECT partition_id, next_id, log_id FROM waltz_marks")
        rows = ", ".join(str(row).replace("None", "NULL") for row in marks)
        clone.execute("DELETE FROM waltz_marks", f"INSERT INTO waltz_marks VALUES {rows}")
        assert consumers_after_serving(cloned) > {original}


def test_a_new_worker_of_a_sqlalchemy_service_has_to_say_where_it_starts(cluster, client, shop):
    client.append(0, "", event="placed")
    engine = sqlalchemy.create_engine(f"sqlite:///{shop.name}")
    database = waltz.sqlalchemy.Database(engine, {"sold": execute}, owned_tables=["sales"])
    service = waltz.sqlalchemy.Service(database, server=cluster)
    service.worker("bill", events=["placed"])(lambda job, session: None)
    with pytest.raises(ValueError, match=r"already has its events.*`start`"), service:
        pass


def test_a_new_worker_of_django_has_to_say_where_it_starts(cluster, client, shop, monkeypatch):
    client.append(0, "", event="placed")
    configure_django(shop)
    monkeypatch.setattr("waltz.django._service.declarations", Declarations(["job"], can_await=False))
    waltz.django.worker("bill", events=["placed"])(lambda job: None)
    setting = override_settings(WALTZ={"APPLY": {"sold": book}, "CLIENT": {"server": cluster}})
    refused = pytest.raises(ValueError, match=r"already has its events.*`start`")
    with contextlib.closing(django.db.connection), owning_in_django("sales"), setting, refused:
        waltz.django.start_workers()


def test_a_test_cluster_has_one_partition():
    with TestCluster() as cluster, waltz.connect(cluster) as client:
        assert client.partitions == 1


@pytest.mark.parametrize("kind", ["dbapi", "sqlalchemy", "async"])
def test_an_older_program_is_told_what_to_write(sqlite, kind):
    def create(apply, **options):
        if kind == "dbapi":
            return waltz.Database(sqlite.connect, apply, **options)
        if kind == "sqlalchemy":
            return waltz.sqlalchemy.Database(sqlalchemy.create_engine(f"sqlite:///{sqlite.name}"), apply, **options)
        engine = create_async_engine(f"sqlite+aiosqlite:///{sqlite.name}")
        return waltz.sqlalchemy.AsyncDatabase(engine, apply, **options)

    for apply, options, message in [
        (execute, {}, r"pass `events=\["),
        (execute, {"event": "sold"}, "no option 'event'"),
        (execute, {"events": ["waltz-timer"]}, "waltz-timer"),
        ({"sold": execute}, {"events": ["refund"]}, 'no function for the event "refund"'),
    ]:
        with pytest.raises((TypeError, ValueError), match=message):
            create(apply, **options)
    if kind != "dbapi":
        with pytest.raises(TypeError, match=r"pass `owned_tables=\["):
            create({"sold": execute})


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ({"EVENTS": ["sold"]}, "OWNED_MODELS"),
        ({"OWNED_MODELS": ["waltz"]}, 'add "EVENTS"'),
        ({"EVENTS": ["sold"], "OWNED_MODELS": ["waltz"], "EVENT": "sold"}, "unknown keys"),
    ],
    ids=["tables", "events", "unknown"],
)
def test_an_older_django_project_does_not_start(setting, message):
    with override_settings(WALTZ={"APPLY": "builtins.print"} | setting):
        for start in apps.get_app_config("waltz").ready, waltz.django.client:
            with pytest.raises(ImproperlyConfigured, match=message):
                start()


def book(transaction):
    django.db.connection.cursor().execute(transaction.data.decode())


def book_twice(transaction):
    for _ in range(2):
        book(transaction)


BY_EVENT = {"sold": f"{__name__}.book_twice", "refund": book_twice}


@pytest.mark.parametrize(
    ("arguments", "rows"),
    [(["book_twice"], [1, 1]), (["book_twice", "--event=refund"], [2, 2]), (["BY_EVENT"], [1, 1, 2, 2])],
    ids=["serving", "named", "mapping"],
)
def test_a_django_rebuild_has_the_serving_events_unless_it_names_its_own(cluster, client, shop, arguments, rows):
    client.append(0, sale(1), event="sold")
    client.append(0, sale(2), event="refund")
    configure_django(shop)
    setting = override_settings(WALTZ={"APPLY": {"sold": f"{__name__}.book"}, "CLIENT": {"server": cluster}})
    apply = f"--apply={__name__}.{arguments[0]}"
    with contextlib.closing(django.db.connection), owning_in_django("sales"), setting:
        call_command("waltz_rebuild", "v2", "--marks=marks_v2", "--until-caught-up", apply, *arguments[1:])
    assert sales(shop) == rows
