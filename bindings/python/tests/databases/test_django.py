"""`waltz.django`: the ORM stays inside Waltz's transaction, or fails loudly."""

import contextlib
import functools
import os
import signal
import threading
import time

import django
import pytest
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.db import IntegrityError, connection, connections, models
from django.db import transaction as db_transaction
from django.db.backends.signals import connection_created
from django.test import override_settings

import waltz
import waltz.django

from .layers import UNTRIED, configure_django, owning_in_django


class Entry(models.Model):
    id = models.IntegerField(primary_key=True)

    class Meta:
        app_label = "tests"
        db_table = "entries"


@pytest.fixture
def orm(store):
    configure_django(store)
    with connection.schema_editor() as editor:
        editor.create_model(Entry)
    with owning_in_django("entries"):
        yield store
    connections.close_all()


only_sqlite = pytest.mark.parametrize("store", ["sqlite"], indirect=True)
only_postgres = pytest.mark.parametrize("store", ["postgres"], indirect=True)


def then(action=None):
    """An `apply` that creates an entry, and calls `action` for the second transaction."""

    def apply(transaction):
        Entry.objects.create(id=transaction.id)
        if transaction.id == 1 and action:
            action()

    return apply


def setting_for(cluster, apply, **others):
    return {"APPLY": apply, "EVENTS": UNTRIED["events"], "TRIALS": False, "CLIENT": {"server": cluster}, **others}


def apply_all(apply, transactions):
    with contextlib.closing(waltz.django.Database(apply, patience=0.05, **UNTRIED)) as database:
        database.position(0)
        while transactions:
            transactions = transactions[database.apply_some(transactions) :]


def state(store):
    """The ids of the entries, and the stored `next_id`."""
    ids = [id for (id,) in store.execute("SELECT id FROM entries ORDER BY id")]
    return ids, store.execute("SELECT next_id FROM waltz_marks WHERE partition_id = 0")[0][0]


@only_sqlite
def test_the_migration_matches_the_model(orm):
    call_command("makemigrations", "waltz", check=True, dry_run=True, verbosity=0)


def test_the_migration_adopts_a_table_of_the_first_release(orm, transactions):
    call_command("migrate", "waltz", "zero", verbosity=0)
    first = "CREATE TABLE waltz_marks (partition_id BIGINT PRIMARY KEY, next_id BIGINT NOT NULL)"
    orm.execute("DROP TABLE waltz_marks", first, "INSERT INTO waltz_marks VALUES (0, 1)")
    call_command("migrate", verbosity=0)
    assert list(apps.get_model("waltz.Mark").objects.values_list()) == [(0, 1, None)]
    apply_all(then(), transactions)
    assert state(orm) == ([1, 2], 3)


def test_apply_together_uses_the_orm(orm, transactions):
    def create_all(transactions):
        Entry.objects.bulk_create(Entry(id=10 + one.id) for one in transactions)

    with contextlib.closing(waltz.django.Database(then(), apply_together=create_all, **UNTRIED)) as database:
        database.position(0)
        assert database.apply_some(transactions) == 3
    assert state(orm) == ([10, 11, 12], 3)


def test_nested_atomic_blocks_work_as_usual(orm, transactions):
    def nest():
        with pytest.raises(IntegrityError), db_transaction.atomic():
            Entry.objects.create(id=10)
            Entry.objects.create(id=0)
        Entry.objects.get_or_create(id=11)

    apply_all(then(nest), transactions)
    assert state(orm) == ([0, 1, 2, 11], 3)


def test_on_commit_hooks_run_once_after_the_commit_and_cannot_fail_it(orm, transactions, caplog):
    seen = []

    def hooked(transaction):
        db_transaction.on_commit(functools.partial(int, "not a number"))
        db_transaction.on_commit(lambda: seen.append((transaction.id, state(orm))))
        then(lambda: 1 / 0)(transaction)

    with pytest.raises(ZeroDivisionError):
        apply_all(hooked, transactions)
    assert seen == [(0, ([0], 1))]
    assert "on_commit hook" in caplog.text


def test_an_on_commit_hook_sees_no_later_transaction_of_its_batch(orm, transactions):
    seen = []
    apply_all(then(lambda: db_transaction.on_commit(lambda: seen.append(state(orm)))), transactions)
    assert (seen, state(orm)) == ([([0, 1], 2)], ([0, 1, 2], 3))


def test_receivers_of_connection_created_query_the_new_connection(orm, transactions):
    def receive(connection, **_):
        Entry.objects.count()
        is_current.append(connections["default"] is connection)

    is_current = []
    connection_created.connect(receive)
    try:
        with contextlib.closing(waltz.django.Database(then(), **UNTRIED)) as database:
            assert database.apply_some(transactions) == 3
            database.close()
            with database.snapshot():
                assert Entry.objects.count() == 3
    finally:
        connection_created.disconnect(receive)
    assert is_current == [True, True]


def test_an_error_of_the_database_fails_only_its_transaction(orm, transactions):
    with pytest.raises(IntegrityError):
        apply_all(then(lambda: Entry.objects.create(id=0)), transactions)
    assert state(orm) == ([0], 1)


def ignore_error():
    with contextlib.suppress(IntegrityError):
        Entry.objects.create(id=0)


def ignore_refused_alias():
    with contextlib.suppress(waltz.DatabaseError):
        Entry.objects.using("other").create(id=10)


@pytest.mark.parametrize(
    "action",
    [
        pytest.param(lambda: connection.cursor().execute("COMMIT"), id="raw"),
        pytest.param(lambda: db_transaction.set_rollback(True), id="set_rollback"),
        pytest.param(lambda: db_transaction.atomic().__enter__(), id="open_atomic"),
        pytest.param(lambda: connection.close(), id="close"),
        ignore_error,
        ignore_refused_alias,
    ],
)
def test_what_ends_or_leaves_the_transaction_fails_and_keeps_nothing(orm, transactions, action):
    apply_all(then(), transactions[:1])
    with pytest.raises(waltz.DatabaseError):
        apply_all(then(action), transactions[1:])
    assert state(orm) == ([0], 1)


def test_apply_cannot_use_a_connection_that_it_has_kept(orm, transactions):
    kept = connections["default"]
    with pytest.raises(waltz.DatabaseError, match="another connection"):
        apply_all(then(lambda: kept.cursor().execute("INSERT INTO entries VALUES (10)")), transactions)
    assert connections["default"] is kept
    assert state(orm) == ([0], 1)


def count(decision):
    seen = Entry.objects.count()
    decision.append(str(seen), write_locks=[waltz.Lock("count", 0)])
    return seen


def test_views_submit_decisions_and_read_their_writes(orm, cluster):
    with override_settings(WALTZ=setting_for(cluster, then())):
        for number in range(3):
            assert waltz.django.submit(0, count).value == number
            assert Entry.objects.count() == number + 1
        with pytest.raises(waltz.DatabaseError, match="ATOMIC_REQUESTS"), db_transaction.atomic():
            waltz.django.submit(0, count)
        with pytest.raises((waltz.DatabaseError, django.db.DatabaseError), match=r"(?i)read.?only"):
            waltz.django.submit(0, lambda _: Entry.objects.create(id=10))
        with pytest.raises(waltz.DatabaseError, match="'other'"):
            waltz.django.submit(0, lambda _: Entry.objects.using("other").count())
    assert state(orm) == ([0, 1, 2], 3)


@only_sqlite
def test_a_write_in_a_snapshot_is_refused_as_such_while_another_connection_writes(orm):
    with (
        contextlib.closing(waltz.django.Database(then(), **UNTRIED)) as database,
        contextlib.closing(orm.connect()) as other,
    ):
        database.position(0)
        with database.snapshot():
            assert Entry.objects.count() == 0
        other.execute("BEGIN IMMEDIATE")
        with pytest.raises(django.db.DatabaseError, match="readonly"), database.snapshot():
            Entry.objects.create(id=Entry.objects.count())


@only_sqlite
def test_the_consumer_catches_up(orm, cluster, transactions, capsys):
    with override_settings(WALTZ=setting_for(cluster, then(lambda: time.sleep(1.5)))):
        call_command("waltz_consume", until_now=True)
    assert " of 3 transactions applied" in capsys.readouterr().out
    assert state(orm) == ([0, 1, 2], 3)


@only_sqlite
def test_apply_gets_erasures_but_no_other_records_of_waltz(orm, cluster, client):
    for event in ["waltz-jobs", "waltz-timer", waltz.ERASED, "waltz-checkpoint"]:
        client.append(0, "", event=event)
    with override_settings(WALTZ=setting_for(cluster, then())):
        call_command("waltz_consume", until_now=True)
    assert state(orm) == ([2], 4)


@only_sqlite
def test_the_command_imports_a_table_that_the_database_then_skips(orm, cluster, client, monkeypatch, capsys):
    def entries():
        return (waltz.Row(entry.id, "", partition=0) for entry in Entry.objects.iterator())

    Entry.objects.bulk_create([Entry(id=7), Entry(id=8)])
    monkeypatch.setattr(waltz, "entries", entries, raising=False)
    with override_settings(WALTZ=setting_for(cluster, then(), SKIP_IMPORTS=["entries"])):
        for appended in 2, 0:
            call_command("waltz_import", "entries", "waltz.entries", "--since=0=-1,1=-1")
            assert f"Finished: 2 rows read, {appended} appended, 2 in the log" in capsys.readouterr().out
        client.append(0, "live")
        call_command("waltz_consume", until_now=True)
        for arguments, message in [
            (["entries", "waltz.entries", "--jobs"], "was begun without the option `jobs`"),
            (["entry", "waltz.entries"], 'but not "entry".*Nothing was appended'),
            (["entries", "waltz.entries", "--rehearse=default"], "belongs to the copy that WALTZ describes"),
            (["entries", "waltz.missing"], "can't find the function"),
            (["entries", "waltz.entries", "--since=5"], "write marks as in"),
        ]:
            with pytest.raises(CommandError, match=message):
                call_command("waltz_import", *arguments)
    assert state(orm) == ([2, 7, 8], 3)


@only_sqlite
def test_the_consumer_runs_until_sigterm(orm, cluster, transactions):
    def stop():
        os.kill(os.getpid(), signal.SIGTERM)

    with override_settings(WALTZ=setting_for(cluster, then(stop))):
        call_command("waltz_consume")
    assert state(orm)[0][:2] == [0, 1]


@only_sqlite
def test_the_consumer_fails_on_a_database_of_another_log(orm, cluster, transactions):
    orm.execute("INSERT INTO waltz_marks VALUES (0, 1, '00000000000000aa')")
    with override_settings(WALTZ=setting_for(cluster, then())), pytest.raises(CommandError):
        call_command("waltz_consume")
    assert state(orm) == ([], 1)


@only_sqlite
def test_catching_up_fails_if_apply_does(orm, cluster, transactions):
    with (
        override_settings(WALTZ=setting_for(cluster, then(lambda: 1 / 0))),
        pytest.raises(CommandError, match="ZeroDivisionError"),
    ):
        call_command("waltz_consume", until_now=True)
    assert state(orm) == ([0], 1)


@pytest.mark.parametrize("setting", [{}, {"APPLY": "builtins.print", "DATABSE": "other"}])
def test_wrong_settings_are_refused(setting):
    with override_settings(WALTZ=setting), pytest.raises(ImproperlyConfigured):
        waltz.django.client()


@pytest.fixture
def configure(orm, cluster, monkeypatch):
    """`configure(apply, **setting)` sets `WALTZ` and returns the client. The test's declarations are forgotten."""
    monkeypatch.setattr(waltz.django._service.declarations, "_declared", {})
    with contextlib.ExitStack() as overrides:

        def override(apply=None, **setting):
            overrides.enter_context(override_settings(WALTZ=setting_for(cluster, apply or then(), **setting)))
            return waltz.django.client()

        yield override


def point_other_alias_at_default(monkeypatch, **changes):
    """Threads that start from now on have two aliases for the store."""
    for key, value in changes.items():
        monkeypatch.setitem(connections.settings["default"], key, value)
    monkeypatch.setitem(connections.settings, "other", {**connections.settings["default"]})


def count_in_both_aliases():
    return [Entry.objects.using(alias).count() for alias in ("default", "other")]


@only_postgres
@pytest.mark.parametrize("lifetime", [{"CONN_MAX_AGE": 0}, {"CONN_MAX_AGE": None, "CONN_HEALTH_CHECKS": True}], ids=str)
def test_handlers_get_new_connections_after_a_restart_and_close_them(orm, configure, monkeypatch, until, lifetime):
    point_other_alias_at_default(monkeypatch, **lifetime)
    client, kept_from_garbage_collection = configure(), []

    @client.worker("count", events=["asked"], concurrency=1, attempts=1)
    def handle(job):
        kept_from_garbage_collection.extend(connections.all())
        count_in_both_aliases()

    for _ in range(2):
        client.append(0, "", event="asked")
        client.wait_for_jobs()
        orm.end_sessions()
    client.append(0, "", event="asked")
    client.wait_for_jobs()
    waltz.django.close()
    until(lambda: not orm.sessions())


@only_postgres
def test_hooks_of_apply_and_decisions_work_after_a_restart(orm, configure, monkeypatch, cluster):
    point_other_alias_at_default(monkeypatch)
    seen = []

    def apply(transaction):
        Entry.objects.create(id=transaction.id)
        db_transaction.on_commit(lambda: seen.append(count_in_both_aliases()))

    configure(apply, CLIENT={"server": cluster, "threads": 1})
    for number in range(2):
        assert waltz.django.submit(0, count).value == number
        orm.end_sessions()
    assert seen == [[1, 1], [2, 2]]


def apply_bookings(transaction):
    if transaction.event == "booked":
        Entry.objects.create(id=transaction.id)


def test_a_declared_handler_reads_a_snapshot_and_runs_again_after_a_conflict(configure):
    client, room, seen = configure(apply_bookings), waltz.Lock("room", 7), []

    @waltz.django.worker("book", events=["asked"])
    def book(job):
        before = Entry.objects.count()
        if not seen:
            client.append_once(0, "rival", waltz.Draft("rival", event="booked", append_locks=[room]))
        seen.append((before, Entry.objects.count()))
        if not before:
            job.append("job", event="booked", write_locks=[room])

    waltz.django.start_workers()
    client.append(0, "", event="asked")
    client.wait_for_jobs()
    assert seen == [(0, 0), (1, 1)]
    assert Entry.objects.count() == 1


@only_postgres
def test_only_a_handler_without_a_snapshot_can_write(configure):
    client = configure(apply_bookings)
    waltz.django.worker("plain", events=["a"], snapshot=False)(lambda _: Entry.objects.create(id=1))
    waltz.django.worker("snapshot", events=["b"])(lambda _: Entry.objects.create(id=2))
    waltz.django.start_workers()
    client.append(0, "", event="a")
    client.wait_for_jobs()
    client.append(0, "", event="b")
    with pytest.raises(waltz.Refused, match="read-only"):
        client.wait_for_jobs()
    assert [entry.id for entry in Entry.objects.all()] == [1]


@only_postgres
def test_slow_handlers_leave_the_pool_to_decisions(configure):
    client, all_running, may_end = configure(POOL_SIZE=2, PATIENCE=1), threading.Barrier(4), threading.Event()

    @waltz.django.worker("slow", events=["asked"])
    def slow(job):
        all_running.wait(20)
        may_end.wait(20)

    waltz.django.start_workers()
    client.append_group(0, [waltz.Draft("", event="asked")] * 3)
    all_running.wait(20)
    assert waltz.django.submit(0, count).value == 3
    may_end.set()
    client.wait_for_jobs()


@only_sqlite
def test_wrong_declarations_are_refused_before_any_job_fails(configure):
    async def coroutine(job): ...

    configure()
    for handler, message in (coroutine, "asynchronous"), (lambda job, session: None, r"has to take \(job\)"):
        with pytest.raises(TypeError, match=message):
            waltz.django.worker("a")(handler)
    with pytest.raises(TypeError, match="no option 'event'"):
        waltz.django.worker("a", event="asked")
    waltz.django.worker("a")(lambda job: None)
    with pytest.raises(ValueError, match="declared twice"):
        waltz.django.recur("a", lambda time: time)
    with pytest.raises(ValueError, match=r"no worker 'b' is declared; there are \['a'\]"):
        waltz.django.start_workers(["b"])
    waltz.django.start_workers()
    with pytest.raises(RuntimeError, match="would never run"):
        waltz.django.worker("b")(lambda job: None)


@pytest.mark.parametrize("store", ["postgres", "mariadb"], indirect=True)
def test_apply_can_decrypt_with_keys_in_its_own_database(orm, configure):
    seen = []
    client = configure(
        lambda one: one.event or seen.append(waltz.django.vault().decrypt(one.data.decode())), KEYS="default"
    )
    call_command("migrate", verbosity=0)
    assert orm.execute("SELECT * FROM waltz_keys") == []

    def register(decision):
        decision.append(secret := waltz.django.vault().encrypt("p1", "ada"))
        return secret

    secret = waltz.django.submit(0, register).value
    if orm.kind == "postgres":
        orm.end_sessions()
        connections.close_all()
    client.append(0, secret)
    waltz.django.vault().erase("p1")
    client.append(0, secret)
    assert seen == [b"ada", b"ada", None]

    waltz.django.close()
    keys = orm.execute("SELECT * FROM waltz_keys")
    call_command("flush", interactive=False)
    assert orm.execute("SELECT * FROM waltz_keys") == keys != []


@only_sqlite
@pytest.mark.parametrize(("keys", "message"), [(None, "alias"), ("missing", "alias"), ("default", "file of its own")])
def test_unusable_keys_are_refused(configure, keys, message):
    configure(KEYS=keys)
    with pytest.raises(ImproperlyConfigured, match=message):
        waltz.django.vault()


@only_sqlite
def test_catching_up_keeps_a_client_that_was_connected(configure):
    client = configure()
    call_command("waltz_run", until_now=True)
    assert client.append(0, "") == 0


@only_sqlite
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({}, "belongs to the copy that WALTZ describes"),
        ({"apply": "builtins.print"}, "belongs to the copy that WALTZ describes"),
        ({"apply": "builtins.print", "adopt": True}, "belongs to the copy that WALTZ describes"),
        ({"apply_together": "builtins.print", "adopt": True}, "belongs to the copy that WALTZ describes"),
        ({"database": "other"}, "belongs to the copy that WALTZ describes"),
        ({"marks": "marks_v2"}, "to the serving tables again"),
        ({"marks": "marks_v2", "database": "other"}, "to the serving tables again"),
        ({"marks": "WALTZ_MARKS", "apply": "builtins.print"}, "can't name a marks table"),
        ({"marks": "misspelled", "apply": "builtins.print", "adopt": True}, "marks can't be read"),
        ({"database": "missing"}, "alias of DATABASES"),
    ],
    ids=str,
)
def test_a_rebuild_that_would_damage_a_copy_is_refused(orm, configure, other_alias, transactions, options, message):
    other_alias()
    configure().flush()
    # With its hold in place, the rebuild looks like a restart.
    waltz.django.client().advance_consumer("rebuild.v2", {0: waltz.NOTHING})
    with pytest.raises(CommandError, match=message):
        call_command("waltz_rebuild", "v2", until_caught_up=True, **options)
    assert state(orm) == ([0, 1, 2], 3)


def apply_as_negative(transaction):
    Entry.objects.create(id=-1 - transaction.id)


@only_sqlite
def test_a_rebuild_with_another_apply_does_not_use_the_serving_batch_handler(orm, cluster, transactions):
    batches = []
    with override_settings(WALTZ=setting_for(cluster, then(), APPLY_TOGETHER=batches.append)):
        call_command("waltz_rebuild", "v2", apply=apply_as_negative, marks="marks_v2", until_caught_up=True)
    assert (orm.execute("SELECT id FROM entries ORDER BY id"), batches) == ([(-3,), (-2,), (-1,)], [])


@only_sqlite
def test_a_rebuild_is_compared_with_the_serving_tables(orm, configure, other_alias, new_store, transactions, capsys):
    copy = new_store("sqlite")
    copy.execute("CREATE TABLE entries (id INTEGER PRIMARY KEY)")
    other_alias(NAME=copy.name)
    configure().flush()
    call_command("waltz_rebuild", "v2", "--database=other", "--compare")
    assert "the copy is equal: 3 rows in 1 table" in capsys.readouterr().out
    orm.execute("DELETE FROM entries WHERE id = 1")
    with pytest.raises(CommandError, match="table entries, row id = 1: only in the copy"):
        call_command("waltz_rebuild", "v2", "--database=other", "--compare", "--table=entries")


@only_sqlite
def test_a_rebuild_skips_the_transactions_in_the_setting(orm, configure, other_alias, new_store, client, capsys):
    def compare_with_new_copy(name):
        copy = new_store("sqlite")
        copy.execute("CREATE TABLE entries (id INTEGER PRIMARY KEY)")
        other_alias(NAME=copy.name)
        call_command("waltz_rebuild", name, "--database=other", "--compare")

    configure().flush()
    waltz.django.close()
    [(log,)] = orm.execute("SELECT log_id FROM waltz_marks WHERE partition_id = 0")
    for _ in range(3):
        client.append(0, "")
    configure(SKIP_TRANSACTIONS=[f"0/1@{log}"]).flush()
    assert state(orm) == ([0, 2], 3)
    compare_with_new_copy("v2")
    assert "the copy is equal: 2 rows in 1 table" in capsys.readouterr().out
    configure()
    with pytest.raises(CommandError, match="only the original has skipped transaction 1 of partition p0"):
        compare_with_new_copy("v3")


@pytest.fixture
def other_alias(monkeypatch):
    """`other_alias(**changes)` makes the alias "other" a variant of "default"."""

    def point(**changes):
        monkeypatch.setitem(connections.settings, "other", connections.settings["default"] | changes)
        connections["other"] = connections.create_connection("other")

    former = connections["other"]
    yield point
    connections["other"].close()
    connections["other"] = former


@only_postgres
def test_a_rebuild_in_another_schema_uses_the_serving_keys_and_has_no_other_effect(
    orm, configure, other_alias, new_store, client
):
    def apply(transaction):
        if not transaction.event and waltz.django.vault().decrypt(transaction.data.decode()):
            Entry.objects.create(id=transaction.id)
            db_transaction.on_commit(lambda: hooks.append(transaction.id))

    copy, hooks = new_store("postgres"), []
    other_alias(OPTIONS={"options": f"-c search_path={copy.name}"})
    serving = configure(apply, KEYS="default")
    call_command("migrate", verbosity=0)
    for person in "ada", "bo":
        serving.append(0, waltz.django.vault().encrypt(person, "secret"))
    unapplied = waltz.django.vault().encrypt("cy", "secret")
    waltz.django.vault().erase("ada")
    waltz.django.close()
    client.append(0, unapplied)

    with pytest.raises(CommandError, match="entries"):
        call_command("waltz_rebuild", "v2", database="other", until_caught_up=True)
    copy.execute("CREATE TABLE entries (id INTEGER PRIMARY KEY)")
    call_command("waltz_rebuild", "v2", database="other", until_caught_up=True)
    assert (state(copy), state(orm), hooks) == (([1, 3], 4), ([0, 1], 3), [0, 1])
