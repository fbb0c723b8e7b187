"""Upgrades and rolls back a schedule between real processes of two releases, and checks its runs.

Usage: mixed_schedules.py WALTZ_PROGRAM DIRECTORY_WITH_THE_PREVIOUS_PACKAGE
"""

import contextlib
import itertools
import os
import subprocess
import sys
import tempfile
import time
from datetime import datetime, timedelta

import waltz
from waltz_testkit.nodes import Node

INTERVAL = timedelta(milliseconds=300)
SERVICE = f"""
import datetime, sys, waltz
with waltz.connect(sys.argv[1]) as client:
    client.recur("beat", {INTERVAL!r})
    print("ready", flush=True)
    sys.stdin.read()
"""


class Deployment:
    def __init__(self, stack: contextlib.ExitStack, program: str, previous: str) -> None:
        self._stack, self._program, self._previous = stack, program, previous
        data = stack.enter_context(tempfile.TemporaryDirectory())
        self._address = stack.enter_context(Node(program, data)).address
        self.client = stack.enter_context(waltz.connect(self._address))

    def _spawn(self, command: list[str], variables: dict[str, str]) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(command, env=os.environ | variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def start(self, *, is_old: bool) -> subprocess.Popen[bytes]:
        variables = {"PYTHONPATH": self._previous} if is_old else {}
        process = self._spawn([sys.executable, "-c", SERVICE, self._address], variables)
        assert process.stdout is not None
        assert process.stdout.readline() == b"ready\n"
        return process

    def command(self, *words: str) -> None:
        subprocess.run([self._program, "schedule", *words, f"--server={self._address}"], check=True)

    def runs(self) -> list[datetime]:
        found = self.client.history(0, waltz.Match(["beat"])).transactions
        return [datetime.fromisoformat(run.data.decode()) for run in found]

    def wait_for_runs(self) -> None:
        wanted, deadline = len(self.runs()) + 5, time.monotonic() + 60
        while len(self.runs()) < wanted:
            assert time.monotonic() < deadline, "the schedule has stopped"
            time.sleep(0.2)


def check(deployment: Deployment) -> None:
    running = deployment.start(is_old=True)
    for step in range(8):
        following = deployment.start(is_old=step % 2 == 1)
        deployment.wait_for_runs()
        if step >= 4:
            running.kill()
        running.communicate(timeout=60)
        running = following
        deployment.wait_for_runs()
    deployment.command("pause", "beat")
    runs = deployment.runs()
    assert {later - earlier for earlier, later in itertools.pairwise(runs)} == {INTERVAL}, runs

    running.communicate(timeout=60)
    running = deployment.start(is_old=True)
    time.sleep(5 * INTERVAL.total_seconds())
    resumed = time.time()
    deployment.command("resume", "beat")
    deployment.wait_for_runs()
    assert deployment.runs()[len(runs)].timestamp() > resumed, "the previous release has ignored the pause"
    running.communicate(timeout=60)
    deployment.command("remove", "beat", "--yes")
    print(f"{len(runs)} runs in 8 deployments: none lost, none doubled")


if __name__ == "__main__":
    with contextlib.ExitStack() as processes:
        check(Deployment(processes, *sys.argv[1:]))
