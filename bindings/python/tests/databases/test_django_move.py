"""Moves the Django service in `bank` to Waltz and replaces its read model while it serves, and loses its database.

The steps are those of docs/guide-importing.md and docs/guide-rebuilding.md, on PostgreSQL and three nodes.
"""

import contextlib
import json
import os
import random
import signal
import socket
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

import pytest

import waltz
from waltz_testkit.nodes import three_nodes

ACCOUNTS = 100
BUSY_ACCOUNTS = 3
OPENING_BALANCE = 20
# The generated ids have gaps, and some customers have no address.
SHOP = [
    "INSERT INTO bank_customer (email, town) SELECT nullif(n % 4, 0) || '@example.com', n FROM generate_series(1, 9) n",
    "DELETE FROM bank_customer WHERE id IN (1, 5)",
    "INSERT INTO bank_order (customer_id, town, placed) SELECT id, town, now() FROM bank_customer ORDER BY id DESC",
    "DELETE FROM bank_order WHERE id = 1",
]


@dataclass(frozen=True)
class Server:
    release: str
    address: tuple[str, int]
    process: subprocess.Popen

    def post(self, path):
        with contextlib.closing(HTTPConnection(*self.address, timeout=60)) as connection:
            connection.request("POST", path)
            response = connection.getresponse()
            body = response.read()
        assert response.status == (503 if self.release == "paused" else 200), body
        return json.loads(body)


class Deployment:
    """Starts the nodes, the service's releases and their commands. `processes` ends them."""

    def __init__(self, processes, program, folder, databases):
        self.processes, self.program = processes, program
        # gunicorn puts its control socket into one of these folders.
        self.variables = os.environ | {"HOME": str(folder), "XDG_RUNTIME_DIR": str(folder)}
        self.node = processes.enter_context(three_nodes(program, folder, "--partitions=4"))[0].address
        self.variables |= {
            "DJANGO_SETTINGS_MODULE": "bank.settings",
            "DATABASES": json.dumps(databases),
            "WALTZ_CLIENT_SERVER": self.node,
        }

    def start(self, command, release="", **options):
        def kill():
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

        options |= {"cwd": Path(__file__).parent, "env": self.variables | {"RELEASE": release}, "text": True}
        process = subprocess.Popen(command, start_new_session=True, stdout=subprocess.PIPE, **options)
        self.processes.enter_context(process)
        self.processes.callback(kill)
        return process

    def serve(self, release):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            application = "django.core.wsgi:get_wsgi_application()"
            command = [sys.executable, "-m", "gunicorn", "--threads=4", f"--bind=fd://{listener.fileno()}", application]
            return Server(release, listener.getsockname(), self.start(command, release, pass_fds=[listener.fileno()]))

    def manage(self, release, command):
        return self.start([sys.executable, "-m", "django", *command.split()], release)

    def release_hold(self, name):
        command = f"consumer remove --partition all --name rebuild.{name} --yes --server {self.node}"
        finish(self.start([self.program, *command.split()]))


def finish(process):
    output, _ = process.communicate(timeout=120)
    assert process.returncode == 0, output
    return output


def stop(process):
    process.terminate()
    finish(process)


def read_until(process, start):
    assert any(line.startswith(start) for line in process.stdout), f"it ended without saying {start!r}"


class Load:
    """Customers who change a few accounts at once, through a load balancer. Every answer is kept."""

    def __init__(self, threads, until):
        self.answers, self._until = [], until
        self._servers, self._in_flight, self._lock = [], Counter(), threading.Lock()
        self.ending = threading.Event()
        self._customers = [threads.submit(self._send, random.Random(seed)) for seed in range(3)]

    def _send(self, dice):
        while not self.ending.wait(0.1):
            with self._lock:
                if not self._servers:
                    continue
                server = dice.choice(self._servers)
                self._in_flight[server] += 1
            account, amount = f"a{dice.randrange(BUSY_ACCOUNTS)}", dice.randint(-12, 10)
            answer = server.post(f"/{account}/{amount}")
            with self._lock:
                self.answers.append((server, account, amount, answer.get("state")))
                self._in_flight[server] -= 1

    def wait(self, condition):
        def holds():
            for customer in self._customers:
                if customer.done():
                    customer.result()
            with self._lock:
                return condition()

        self._until(holds)

    def route(self, *servers):
        """Sends requests only to these servers, stops the others once they are idle, and waits for some answers."""
        with self._lock:
            leaving, self._servers = set(self._servers) - set(servers), servers
            first = len(self.answers)
        for server in leaving:
            self.wait(lambda server=server: not self._in_flight[server])
            stop(server.process)
        for server in servers:
            self.wait(lambda server=server: sum(answer[0] is server for answer in self.answers[first:]) >= 12)

    def end(self):
        self.ending.set()
        for customer in self._customers:
            customer.result()


@pytest.fixture
def load(until):
    with ThreadPoolExecutor(3) as threads:
        started = Load(threads, until)
        yield started
        started.ending.set()


def database(store):
    url = store.url
    place = {"NAME": url.path[1:], "USER": url.username, "HOST": url.hostname, "PORT": url.port, "CONN_MAX_AGE": None}
    return {"ENGINE": "django.db.backends.postgresql", **place, "OPTIONS": {"options": f"-c search_path={store.name}"}}


def histories(answers):
    """The balances of each account according to the answers, which must form one chain without gaps or repeats."""
    balances = {f"a{number}": [OPENING_BALANCE] for number in range(ACCOUNTS)}
    for (changes, balance), account, amount in sorted((state, *rest) for _, *rest, state in answers if state):
        assert (changes, balance) == (len(balances[account]), balances[account][-1] + amount), account
        balances[account].append(balance)
    return balances


def contents(store):
    return [store.execute(f"SELECT * FROM bank_{table} ORDER BY id") for table in ("account", "customer", "order")]


@pytest.mark.long
def test_a_service_moves_to_waltz_and_replaces_its_read_model(load, new_store, waltz_program, tmp_path):
    stores = {alias: new_store("postgres") for alias in ("default", "check", "keys")}
    tables, check = stores["default"], stores["check"]
    databases = {alias: database(store) for alias, store in stores.items()}
    accounts = "SELECT id, changes, balance FROM bank_account"
    with contextlib.ExitStack() as processes:
        site = Deployment(processes, waltz_program, tmp_path, databases)
        finish(site.manage("plain", "migrate --run-syncdb"))
        numbers = f"generate_series(0, {ACCOUNTS - 1}) AS number"
        tables.execute(f"INSERT INTO bank_account SELECT 'a' || number, 0, {OPENING_BALANCE} FROM {numbers}", *SHOP)
        load.route(site.serve("plain"))

        # Move the tables: pause their writes, rehearse, import, check against a rebuild, and switch.
        for options in "", "--database keys", "--database check --run-syncdb":
            finish(site.manage("paused", f"migrate {options}"))
        load.route(site.serve("paused"))
        rehearsal = "--rehearse check --table bank_customer --table bank_order"
        finish(site.manage("paused", f"waltz_import shop-1 bank.shop.rows {rehearsal}"))
        finish(site.manage("paused", "flush --database check --no-input"))
        for source in "shop-1 bank.shop.rows", "accounts-1 bank.v1.rows":
            finish(site.manage("paused", f"waltz_import {source}"))
            finish(site.manage("paused", "waltz_rebuild check --database check --until-caught-up"))
            site.release_hold("check")
        assert contents(check) == contents(tables)
        imported = sorted(tables.execute(accounts))
        old = site.serve("v1")
        load.route(old)
        new_orders = {old.post(f"/order/{customer}")["id"]: customer for customer in (2, 3, 4, 2)}
        old.post("/erase/2")

        # Build the second read model. Its first run is killed.
        command = "waltz_rebuild v2 --apply bank.v2.apply --marks marks_v2"
        killed = site.manage("v1", command)
        load.wait(lambda: tables.execute("SELECT 1 FROM bank_line LIMIT 1"))
        killed.kill()
        rebuild = site.manage("v1", command)
        read_until(rebuild, "caught up")

        # Switch. For a while both releases decide on the same accounts.
        new = site.serve("v2")
        load.route(old, new)
        stop(rebuild)
        load.route(new)
        follower = site.manage("v1", "waltz_rebuild v1 --adopt")
        read_until(follower, "caught up")
        site.release_hold("v2")
        load.route(new)

        # Switch back.
        old = site.serve("v1")
        load.route(old, new)
        stop(follower)
        load.route(old)
        site.release_hold("v1")
        load.end()

        assert "caught up" in finish(site.manage("v2", "waltz_consume --until-now"))
        with waltz.connect(site.node) as client:
            assert [client.consumer_positions(f"rebuild.{name}") for name in ("check", "v1", "v2")] == [{}] * 3

        # Lose the database, and start on empty tables with the same settings.
        stop(old.process)
        replacement = new_store("postgres")
        site.variables["DATABASES"] = json.dumps(databases | {"default": database(replacement)})
        finish(site.manage("v1", "migrate --run-syncdb"))
        finish(site.manage("v1", "waltz_consume --until-now"))

    assert contents(replacement) == contents(tables)
    emails = dict(tables.execute("SELECT id, email FROM bank_customer"))
    assert (len(emails), emails[2], emails[3], emails[4]) == (7, None, "3@example.com", None)
    orders = dict(tables.execute("SELECT id, customer_id FROM bank_order"))
    assert orders == {2: 8, 3: 7, 4: 6, 5: 4, 6: 3, 7: 2} | new_orders

    assert {server.release for server, *_, state in load.answers if state} == {"plain", "v1", "v2"}
    balances = histories(load.answers)
    assert sorted(tables.execute(accounts)) == sorted((id, len(all) - 1, all[-1]) for id, all in balances.items())
    lines = [(id, n, balances[id][n]) for id, first, _ in imported for n in range(first, len(balances[id]))]
    assert sorted(tables.execute("SELECT account, changes, balance FROM bank_line")) == sorted(lines)
