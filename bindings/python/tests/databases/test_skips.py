"""The setting with which an operator has single transactions skipped, and the reports that name it."""

import contextlib
import itertools
import json
import os
import re
import subprocess
import sys
import textwrap
import urllib.request

import pytest

import waltz
from waltz_testkit.nodes import Node

from .browser import chromium
from .layers import SQLITE, UNTRIED
from .test_read_model import Account, append_as_other_program, entries, record, serving

TABLE = "CREATE TABLE sales (id INTEGER PRIMARY KEY, cents INTEGER)"
STALLS = ".wrong-list > li:has(.detail)"
SERVICE = """
    import json, sqlite3, sys
    import psycopg
    import waltz

    server, name, kind, place = sys.argv[1:]

    def apply(transaction, rows):
        sale = json.loads(transaction.data)
        rows.execute(f"INSERT INTO sales VALUES ({transaction.id}, {sale['cents']})")

    database = waltz.Database(lambda: (sqlite3 if kind == "sqlite" else psycopg).connect(place), {"*": apply})
    with waltz.connect(server, callbacks=database, service=name) as client:
        for line in sys.stdin:
            client.flush()
            print("applied", flush=True)
"""


def sell(transaction, rows):
    rows.execute(f"INSERT INTO sales VALUES ({transaction.id}, {json.loads(transaction.data)['cents']})")


def sales(store):
    return [cents for (cents,) in store.execute("SELECT cents FROM sales ORDER BY id")]


def value_for(store, id):
    [(log,)] = store.execute("SELECT log_id FROM waltz_marks WHERE partition_id = 0")
    return f"0/{id}@{log}"


def skip_count(client):
    [(_, _, _, [(_, count)])] = [it for it in client._native.ask("metrics") if "skipped_transactions" in it[0]]
    return count


class Site:
    """A node with its console, and services in processes of their own."""

    def __init__(self, program, folder, at_end):
        self._program = program
        self._folder = folder
        self._at_end = at_end
        node = at_end.enter_context(Node(program, folder, "--http=127.0.0.1:0"))
        self.address = node.address
        self.console = f"http://{node.http}/"
        (folder / "service.py").write_text(textwrap.dedent(SERVICE))

    def run(self, *arguments):
        command = [self._program, *arguments, f"--server={self.address}"]
        return subprocess.run(command, capture_output=True, text=True, timeout=60).stdout

    def start(self, name, store, **variables):
        place = store.name if store.kind == "sqlite" else store.conninfo
        command = [sys.executable, "service.py", self.address, name, store.kind, place]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL, "text": True}
        process = subprocess.Popen(command, cwd=self._folder, env=os.environ | variables, **pipes)
        self._at_end.enter_context(process)
        self._at_end.callback(process.kill)
        return process

    def stalls(self):
        """The data of the console's first page."""
        with urllib.request.urlopen(f"{self.console}v1/cluster", timeout=60) as response:
            return {stall["service"]: stall for stall in json.load(response).get("stalled_services", [])}


@pytest.fixture
def site(waltz_program, tmp_path):
    with contextlib.ExitStack() as at_end:
        yield Site(waltz_program, tmp_path, at_end)


def test_an_operator_frees_two_services_with_what_the_console_says(site, sqlite, postgres, new_store, until, tmp_path):
    stores = {"billing": postgres, "search": sqlite}
    for store in stores.values():
        store.execute(TABLE)
    processes = {name: site.start(name, store) for name, store in stores.items()}
    for data in '{"cents": 100}', '{"cents": 2OO}', '{"cents": 300}':
        site.run("append", "--partition=0", "--data", data)

    with chromium(tmp_path / "profile") as browser:
        browser.open(site.console)
        until(lambda: len(browser.texts(STALLS)) == 2)
        settings = {}
        for report in browser.texts(STALLS):
            assert "Later decisions will then ignore" in report and "rebuilds need it" in report
            [name] = re.findall(r'service "?(\w+)"? is stalled', report)
            settings[name] = dict(re.findall(r"(WALTZ_\w+)=(\S+)", report))

        status = site.run("status")
        for name, stall in site.stalls().items():
            assert f"  remedy: {stall['remedy']}\n" in status
            assert "Expecting" in stall["error"] and "remedy" not in stall["error"]
            assert list(settings[name].values()) == [stall["skip"]]

        for name, variables in settings.items():
            processes[name].kill()
            restarted = site.start(name, stores[name], **variables)
            assert restarted.communicate("\n", timeout=60)[0] == "applied\n"
        until(lambda: not browser.texts(STALLS))

    for name, store in stores.items():
        assert sales(store) == [100, 300]
        with pytest.MonkeyPatch.context() as patch, contextlib.ExitStack() as at_end:
            for variable, value in settings[name].items():
                patch.setenv(variable, value)
            serving, copy = (
                at_end.enter_context(contextlib.closing(waltz.Database(one.connect, sell, tables=tables, **UNTRIED)))
                for one, tables in ((store, []), (new_store(store.kind), [TABLE]))
            )
            rebuild = at_end.enter_context(waltz.rebuild(name, copy, site.address))
            assert any(progress.caught_up for progress in itertools.islice(rebuild, 120))
            assert str(rebuild.compare(serving)) == "the copy is equal: 2 rows in 1 table"


@pytest.mark.parametrize("name", [name for name, _ in SQLITE])
def test_each_layer_skips_logs_and_counts_a_named_transaction(client, sqlite, new_layer, caplog, name):
    sqlite.execute(TABLE)
    first = new_layer(name, sqlite)
    first.call(first.client.close)
    for sql in "INSERT INTO sales VALUES (0, 100)", "no SQL", "INSERT INTO sales VALUES (2, 300)":
        client.append(0, sql, event="sql")
    layer = new_layer(name, sqlite, skip_transactions=[value_for(sqlite, 1)], trials="shop")
    assert sales(sqlite) == [100, 300]
    assert caplog.text.count("the database has skipped transaction 1") == 1
    assert skip_count(layer.client) == 1


def test_a_rebuild_that_lacks_the_setting_logs_the_value(cluster, client, sqlite, caplog, until):
    client.append(0, "no JSON")
    with (
        contextlib.closing(waltz.Database(sqlite.connect, sell, **UNTRIED)) as copy,
        waltz.rebuild("copy", copy, cluster),
    ):
        until(lambda: "is stalled at transaction 0" in caplog.text)
    assert f"WALTZ_SKIP_TRANSACTIONS={value_for(sqlite, 0)} " in caplog.text


def test_a_value_that_comes_too_late_is_reported(client, sqlite, new_layer, caplog):
    client.append(0, "")
    new_layer("dbapi", sqlite)
    layer = new_layer("dbapi", sqlite, skip_transactions=value_for(sqlite, 0))
    assert "has no effect: this database has already applied that transaction" in caplog.text
    assert skip_count(layer.client) == 0


def test_the_status_of_a_stalled_read_model_has_a_value_that_frees_it(site, sqlite, monkeypatch, until):
    read_model = waltz.ReadModel(Account, record)
    with serving(site.address, sqlite, read_model, service="rows") as service:
        changes = [{"amount": 5}, {"amount": 7}]
        service.entities(Account, 1).decide_together(["o'hara", "ada"], lambda *_: ([changes[:1], changes[1:]], None))
        until(lambda: site.stalls().get("rows", {}).get("skip"))
        stall = site.stalls()["rows"]
    assert 'the account entity "o\'hara"' in stall["error"] and "call `repair`" in stall["remedy"]
    monkeypatch.setenv("WALTZ_SKIP_TRANSACTIONS", stall["skip"])
    with serving(site.address, sqlite, read_model) as service:
        service.flush()
    assert entries(sqlite) == [("ada", 7)]


def test_a_read_model_can_skip_a_whole_transaction(cluster, sqlite, monkeypatch):
    def catch_up():
        with serving(cluster, sqlite, waltz.ReadModel(Account, record), partitions=[0]) as service:
            service.flush()

    catch_up()
    for amount in 5, 6:
        append_as_other_program(cluster, json.dumps({"amount": amount}))
    monkeypatch.setenv("WALTZ_SKIP_TRANSACTIONS", value_for(sqlite, 0))
    catch_up()
    assert entries(sqlite) == [("ada", 6)]


def test_an_invalid_value_is_refused_at_the_start(sqlite, monkeypatch):
    with pytest.raises(ValueError, match='"0/17" in the transactions to skip does not name a transaction'):
        waltz.Database(sqlite.connect, print, skip_transactions="0/17", **UNTRIED)
    monkeypatch.setenv("WALTZ_SKIP_TRANSACTIONS", "17")
    with pytest.raises(ValueError, match='"17" in WALTZ_SKIP_TRANSACTIONS does not name a transaction'):
        waltz.Database(sqlite.connect, print, **UNTRIED)
