"""Runs the nodes and commands of the sweep on loopback, and ends them when the sweep ends."""

import contextlib
import functools
import itertools
import os
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path

import waltz
from waltz_testkit import nodes

PROGRAM = os.environ.get("WALTZ_TEST_PROGRAM") or str(Path(__file__).resolve().parents[3] / "target/release/waltz")
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("WALTZ_", "AWS_"))}
NUMBERS = itertools.count()
CLEANUP = contextlib.ExitStack()


class Skipped(Exception):
    """The row needs a program or a package that is missing."""


@functools.cache
def root() -> Path:
    return Path(CLEANUP.enter_context(tempfile.TemporaryDirectory(prefix="sweep-")))


def new_path() -> Path:
    return root() / f"item-{next(NUMBERS)}"


def new_folder() -> Path:
    folder = new_path()
    folder.mkdir()
    return folder


def program(name: str) -> str:
    if (path := shutil.which(name)) is None:
        raise Skipped(f"needs {name}")
    return path


def stop(process: subprocess.Popen) -> None:
    process.kill()
    process.wait()


def start(*words, **options) -> subprocess.Popen:
    process = subprocess.Popen([str(word) for word in words], env=ENVIRONMENT, **options)
    CLEANUP.callback(stop, process)
    return process


def run(*words, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, env=ENVIRONMENT) -> bytes:
    words = [str(word) for word in words]
    done = subprocess.run(words, env=env, stdin=stdin, stdout=stdout, stderr=subprocess.PIPE, timeout=120)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(words[1:3])} exited with {done.returncode}: {done.stderr.decode().strip()}")
    return done.stdout


def wait_until(condition, pause=0.05) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError("the work has not ended within two minutes")
        time.sleep(pause)


class Node(nodes.Node):
    """A node in a folder of its own. `client_flags` are added to each of its commands."""

    def __init__(self, *flags, client_flags=()) -> None:
        folder = new_folder()
        self.data, self._client_flags = folder / "node", client_flags
        super().__init__(PROGRAM, folder, *map(str, flags))
        CLEANUP.callback(self.kill)

    def command(self, *words, **options) -> bytes:
        return run(PROGRAM, *words, "--server", self.address, *self._client_flags, **options)

    def connect(self, log="default", **options) -> waltz.Client:
        return waltz.connect(self.address, log=log, **options)

    def __exit__(self, *_) -> None:
        self.kill()
        shutil.rmtree(self.data)


@functools.cache
def node() -> Node:
    """The node that most rows share."""
    return Node("--partitions", 1, "--http", "127.0.0.1:0", "--kafka", "127.0.0.1:0")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]
