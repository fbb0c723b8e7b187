"""Runs instances of the marketplace as processes, on real nodes and a real PostgreSQL."""

import contextlib
import json
import os
import random
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import psycopg
import pytest

from waltz_testkit.nodes import Node, addresses_of, three_nodes
from waltz_testkit.postgres import Postgres
from waltz_testkit.waiting import TIMEOUT

SOURCE = Path(__file__).parents[1]


class Deployment:
    """Each release is a folder with the package `marketplace`. Requests go to any instance that is running."""

    def __init__(self, program: str, folder: Path, nodes: list[Node], postgres: Postgres, at_end: contextlib.ExitStack):
        self.node, self.nodes = nodes[0], nodes
        self.variables = {**os.environ, "WALTZ_SERVER": addresses_of(nodes)}
        self.instances: dict[int, subprocess.Popen[bytes]] = {}
        """The running instances by port, oldest first."""
        self._program, self._folder, self._postgres, self._at_end = program, folder, postgres, at_end
        self.waltz("admin", "log", "create", "marketplace")
        self.variables |= {"DATABASE_URL": self.create_database("rows"), "KEYS_URL": self.create_database("keys")}
        self.python(SOURCE.parent, "-m", "marketplace.service")

    def waltz(self, *arguments: str) -> str:
        return subprocess.check_output([self._program, *arguments], env=self.variables, text=True)

    def python(self, release: Path, *arguments: str, **variables: str) -> None:
        subprocess.run([sys.executable, *arguments], cwd=release, env=self.variables | variables, check=True)

    def create_database(self, name: str) -> str:
        self.sql("postgres", f"CREATE DATABASE {name}")
        return f"postgresql+psycopg://waltz@{self._postgres.host}:{self._postgres.port}/{name}"

    def sql(self, database: str, statement: str) -> list[dict[str, Any]]:
        place = f"host={self._postgres.host} port={self._postgres.port} user=waltz dbname={database}"
        with psycopg.connect(place, autocommit=True, row_factory=psycopg.rows.dict_row) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def patched(self, release: Path, patch: str) -> Path:
        """Returns a new release, which is this one with a patch from the folder `releases`."""
        new = self._folder / patch
        shutil.copytree(release / "marketplace", new / "marketplace", ignore=shutil.ignore_patterns("tests", "node_*"))
        subprocess.run(["git", "apply", SOURCE / "tests/releases" / patch], cwd=new, check=True)
        return new

    def start(self, release: Path, count: int = 1) -> None:
        """Starts instances, and sends requests to them once they answer."""
        started = {}
        for _ in range(count):
            with socket.create_server(("127.0.0.1", 0)) as listener:
                fd = listener.fileno()
                command = [sys.executable, "-m", "uvicorn", f"--fd={fd}", "--no-access-log", "marketplace.api:app"]
                process = subprocess.Popen(command, cwd=release, env=self.variables, pass_fds=[fd])
                self._at_end.enter_context(process)
                self._at_end.callback(process.kill)
                started[listener.getsockname()[1]] = process
        for port in started:
            assert _request(port, "GET", "/wallets/nobody", None)[0] == 200
        self.instances |= started

    def kill_oldest(self) -> None:
        process = self.instances.pop(next(iter(self.instances)))
        assert process.poll() is None, "an instance has ended by itself"
        process.kill()
        process.wait()

    def kill_and_restart_leader(self) -> None:
        """Kills the node that serves the partition of the entities."""
        status = json.loads(self.waltz("status", "--log=marketplace", "--json"))
        self.nodes[status["partitions"][0]["owner"] - 1].kill_and_restart()

    def ask_each(self, path: str) -> list[Any]:
        return [_request(port, "GET", path, None)[1] for port in self.instances]

    def call(self, method: str, path: str, **body: object) -> tuple[int, Any]:
        """Repeats a request until it has an outcome."""
        deadline = time.monotonic() + 2 * TIMEOUT
        while True:
            try:
                status, answer = _request(random.choice(list(self.instances)), method, path, body)
            except (OSError, HTTPException) as error:
                status, answer = 503, error
            if status != 503:
                return status, answer
            assert time.monotonic() < deadline, f"{method} {path}: {answer}"
            time.sleep(0.05)

    def ok(self, method: str, path: str, **body: object) -> Any:
        status, answer = self.call(method, path, **body)
        assert status < 300, f"{method} {path}: {status} {answer}"
        return answer


def _request(port: int, method: str, path: str, body: object) -> tuple[int, Any]:
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
        connection.request(method, path, json.dumps(body) if body else None, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read().decode()
    return response.status, json.loads(text) if response.status == 200 else text


@contextlib.contextmanager
def deploy(folder: Path, is_replicated: bool = False) -> Iterator[Deployment]:
    program = os.environ.get("WALTZ_TEST_PROGRAM") or pytest.skip("WALTZ_TEST_PROGRAM does not name the node's program")
    with contextlib.ExitStack() as at_end:
        if is_replicated:
            nodes = at_end.enter_context(three_nodes(program, folder, "--partitions=1", node_flags=["--http=0"]))
        else:
            nodes = [at_end.enter_context(Node(program, folder))]
        postgres = at_end.enter_context(contextlib.closing(Postgres(has_tcp=True)))
        yield Deployment(program, folder, nodes, postgres, at_end)
