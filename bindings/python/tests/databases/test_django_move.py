"""Moves the Django service in `bank` to Waltz and replaces its read model, while it serves requests.

The steps are those of docs/guide-importing.md and docs/guide-rebuilding.md, on PostgreSQL and three nodes.
"""

import contextlib
import json
import os
import random
import re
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

ACCOUNTS = 100
BUSY_ACCOUNTS = 3
OPENING_BALANCE = 20


@dataclass(frozen=True)
class Server:
    release: str
    address: tuple[str, int]
    process: subprocess.Popen


class Deployment:
    """Starts the nodes, the service's releases and their commands. `processes` ends them."""

    def __init__(self, processes, program, folder, databases):
        self.processes, self.program = processes, program
        # gunicorn puts its control socket into one of these folders.
        self.variables = os.environ | {"HOME": str(folder), "XDG_RUNTIME_DIR": str(folder)}
        self.node = self.start_node(1, folder, "--replicas=3")
        for number in 2, 3:
            self.start_node(number, folder, f"--coordinator={self.node}")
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

    def start_node(self, number, folder, flag):
        node = self.start([self.program, "serve", f"--node={number}", "--listen=0", f"--data={folder}/{number}", flag])
        return re.search(r"127\.0\.0\.1:\d+", node.stdout.readline())[0]

    def serve(self, release):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            application = "django.core.wsgi:get_wsgi_application()"
            command = [sys.executable, "-m", "gunicorn", "--threads=4", f"--bind=fd://{listener.fileno()}", application]
            return Server(release, listener.getsockname(), self.start(command, release, pass_fds=[listener.fileno()]))

    def manage(self, release, command):
        return self.start([sys.executable, "-m", "django", *command.split()], release)

    def release_hold(self, name):
        command = f"consumer remove --partition all --name rebuild.{name} --server {self.node}"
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
            with contextlib.closing(HTTPConnection(*server.address, timeout=60)) as connection:
                connection.request("POST", f"/{account}/{amount}")
                response = connection.getresponse()
                body = response.read()
            assert response.status == (503 if server.release == "paused" else 200), body
            with self._lock:
                self.answers.append((server, account, amount, json.loads(body).get("state")))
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


def test_a_service_moves_to_waltz_and_replaces_its_read_model(load, new_store, waltz_program, tmp_path):
    tables, check = new_store("postgres"), new_store("postgres")
    accounts = "SELECT id, changes, balance FROM bank_account"
    with contextlib.ExitStack() as processes:
        site = Deployment(processes, waltz_program, tmp_path, {"default": database(tables), "check": database(check)})
        finish(site.manage("plain", "migrate --run-syncdb"))
        numbers = f"generate_series(0, {ACCOUNTS - 1}) AS number"
        tables.execute(f"INSERT INTO bank_account SELECT 'a' || number, 0, {OPENING_BALANCE} FROM {numbers}")
        load.route(site.serve("plain"))

        # Move the table: pause its writes, import, check against a rebuild, and switch.
        finish(site.manage("paused", "migrate"))
        load.route(site.serve("paused"))
        finish(site.manage("paused", "waltz_import accounts-1 bank.v1.rows"))
        finish(site.manage("paused", "migrate --database check --run-syncdb"))
        finish(site.manage("paused", "waltz_rebuild check --database check --until-caught-up"))
        imported = sorted(tables.execute(accounts))
        assert sorted(check.execute(accounts)) == imported
        site.release_hold("check")
        old = site.serve("v1")
        load.route(old)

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

    assert {server.release for server, *_, state in load.answers if state} == {"plain", "v1", "v2"}
    balances = histories(load.answers)
    assert sorted(tables.execute(accounts)) == sorted((id, len(all) - 1, all[-1]) for id, all in balances.items())
    lines = [(id, n, balances[id][n]) for id, first, _ in imported for n in range(first, len(balances[id]))]
    assert sorted(tables.execute("SELECT account, changes, balance FROM bank_line")) == sorted(lines)
