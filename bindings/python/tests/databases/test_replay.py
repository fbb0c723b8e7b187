"""Replays: a lost database is filled without its old hooks, and new code is tested against an old log."""

import asyncio
import json
import subprocess

import pytest
from django.core.management import CommandError, call_command
from django.db import connection, connections, models
from django.db import transaction as db_transaction
from django.test import override_settings
from sqlalchemy import create_engine, event, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import sessionmaker

import waltz
import waltz.django
from waltz.sqlalchemy import AsyncDatabase, AsyncService, Database, Service
from waltz.testing import MemoryKeyStore
from waltz_testkit.nodes import Node

from .layers import UNTRIED, configure_django, owning_in_django

SETTING = {"EVENTS": ["library.joined"]}
FIRST_WITH_UNIQUE_EMAIL = 2
# The first version called the field "mail", and let two members have one address.
OLD_EVENTS = [{"id": 1, "mail": "ada@example.com"}, {"id": 2, "mail": "ada@example.com"}]


class Member(models.Model):
    id = models.IntegerField(primary_key=True)
    email = models.CharField(max_length=50, unique=True, null=True)

    class Meta:
        app_label = "tests"
        db_table = "members"


def apply(transaction):
    if transaction.event == "library.joined":
        member = json.loads(transaction.data)
        # Old events have the field's old name.
        if "mail" in member:
            member["email"] = member.pop("mail")
        # Old events may repeat an address. As in the data migration, only the first member keeps it.
        if transaction.id < FIRST_WITH_UNIQUE_EMAIL and Member.objects.filter(email=member["email"]).exists():
            member["email"] = None
        Member.objects.create(**member)


def apply_with_only_the_new_field(transaction):
    member = json.loads(transaction.data)
    Member.objects.create(id=member["id"], email=member["email"])


def apply_with_duplicates(transaction):
    member = json.loads(transaction.data)
    Member.objects.create(id=member["id"], email=member["mail"])


def join(client, *members):
    for member in members:
        client.append(0, json.dumps(member), event="library.joined")


def members(store):
    return store.execute("SELECT * FROM members ORDER BY id")


@pytest.fixture
def new_database(new_store):
    """Points Django at a new, migrated database."""

    def create(kind="sqlite"):
        connections.close_all()
        store = new_store(kind)
        configure_django(store)
        with connection.schema_editor() as editor:
            editor.create_model(Member)
        return store

    with owning_in_django("members"):
        yield create
    connections.close_all()


@pytest.fixture
def mails(cluster):
    """Configures a service that mails each new member from an `on_commit` hook."""
    sent = []

    def apply_and_mail(transaction):
        apply(transaction)
        db_transaction.on_commit(lambda: sent.append(transaction.id))

    with override_settings(WALTZ=SETTING | {"APPLY": apply_and_mail, "CLIENT": {"server": cluster}}):
        yield sent


def submit_members(ids):
    for id in ids:
        data = json.dumps({"id": id, "email": f"{id}@example.com"})
        waltz.django.submit(0, lambda decision, data=data: decision.append(data, event="library.joined"))
    waltz.django.close()


def test_a_replay_fills_a_lost_database_without_sending_old_mails(new_database, mails, client):
    lost = new_database()
    submit_members(range(20))
    replacement = new_database()
    call_command("waltz_replay", verbosity=0)
    assert (members(replacement), mails) == (members(lost), list(range(20)))
    assert client.consumer_positions("rebuild.") == {}

    submit_members([20])
    assert mails == list(range(21))
    with pytest.raises(CommandError, match=r"needs a new database.*adopt"):
        call_command("waltz_replay", verbosity=0)
    join(client, {"id": 21, "email": None})
    call_command("waltz_replay", "--adopt", verbosity=0)
    assert (len(members(replacement)), len(mails)) == (22, 21)


def test_a_replay_runs_no_hook_of_another_alias(new_database, cluster, client, monkeypatch):
    sent = []

    def apply_and_mail(transaction):
        db_transaction.on_commit(lambda: sent.append(transaction.id))

    join(client, *OLD_EVENTS)
    new_database()
    monkeypatch.setitem(connections.settings, "rows", dict(connection.settings_dict))
    with override_settings(
        WALTZ=SETTING | {"APPLY": apply_and_mail, "DATABASE": "rows", "CLIENT": {"server": cluster}}
    ):
        call_command("waltz_replay", verbosity=0)
    del connections["rows"]
    assert sent == []


def test_a_replay_applies_the_imports_that_the_lost_database_has_skipped(new_database, cluster, client):
    client.import_rows("members", [waltz.Row(1, json.dumps(OLD_EVENTS[0]), partition=0, event="library.joined")])
    store = new_database()
    store.execute("INSERT INTO members VALUES (0, 'seed')")
    with override_settings(
        WALTZ=SETTING | {"APPLY": apply, "SKIP_IMPORTS": ["members"], "CLIENT": {"server": cluster}}
    ):
        call_command("waltz_replay", verbosity=0)
    assert len(members(store)) == 2


@pytest.mark.parametrize(
    ("function", "message"),
    [(apply_with_only_the_new_field, r"transaction 0.*'email'"), (apply_with_duplicates, r"transaction 1.*unique")],
)
def test_a_replay_names_the_old_event_that_new_code_fails_on(new_database, cluster, client, function, message):
    join(client, *OLD_EVENTS)
    new_database("postgres")
    with (
        override_settings(WALTZ=SETTING | {"APPLY": function, "CLIENT": {"server": cluster}}),
        pytest.raises(CommandError, match=f"(?s)the replay has failed.*{message}"),
    ):
        call_command("waltz_replay", verbosity=0)


def test_a_backup_is_replayed_through_the_repaired_code(new_database, waltz_program, tmp_path):
    def run(node, *arguments):
        subprocess.run([waltz_program, *arguments, "--server", node.address], check=True, capture_output=True)

    def start(name):
        return Node(waltz_program, tmp_path / name, "--partitions", "1")

    with start("production") as production, waltz.connect(production.address) as client:
        join(client, *OLD_EVENTS)
        run(production, "backup", "create", "--to", tmp_path / "backup")
    new_database()
    with (
        start("ci") as scratch,
        override_settings(WALTZ=SETTING | {"APPLY": apply, "CLIENT": {"server": scratch.address}}),
    ):
        with pytest.raises(CommandError, match="the log is empty"):
            call_command("waltz_replay", verbosity=0)
        store = new_database()
        run(scratch, "restore", tmp_path / "backup")
        call_command("waltz_replay", verbosity=0)
    assert members(store) == [(1, "ada@example.com"), (2, None)]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_sqlalchemy_service_replays_with_its_vault_and_without_effects(sqlite, cluster, client, is_async):
    insert = text("INSERT INTO members VALUES (:email)")
    effects = []
    sessions = sessionmaker()
    event.listen(sessions, "after_commit", effects.append)

    def apply_blocking(transaction, session):
        session.execute(insert, {"email": service.vault.decrypt(transaction.data.decode()).decode()})

    async def apply_async(transaction, session):
        await session.execute(insert, {"email": (await service.vault.decrypt(transaction.data.decode())).decode()})

    def replay(**options):
        return asyncio.run(service.replay(**options)) if is_async else service.replay(**options)

    keys = MemoryKeyStore()
    if is_async:
        database = AsyncDatabase(
            create_async_engine(f"sqlite+aiosqlite:///{sqlite.name}"), apply_async, owned_tables=["members"], **UNTRIED
        )
        service = AsyncService(database, keys=keys, server=cluster, close_timeout=1)
    else:
        database = Database(
            create_engine(f"sqlite:///{sqlite.name}"),
            apply_blocking,
            sessions=sessions,
            owned_tables=["members"],
            **UNTRIED,
        )
        service = Service(database, keys=keys, server=cluster, close_timeout=1)
    service.worker("mail", events=["joined"], snapshot=False)(lambda job: effects.append(job))
    sqlite.execute("CREATE TABLE members (email TEXT)")
    for _ in range(2):
        client.append(0, waltz.Vault(client, keys).encrypt("ada", "ada@example.com"), event="joined")

    assert replay().applied == 2
    assert (sqlite.execute("SELECT * FROM members"), effects) == ([("ada@example.com",)] * 2, [])
    with pytest.raises(waltz.Refused, match="needs a new database"):
        replay()
    assert replay(adopt=True).caught_up
