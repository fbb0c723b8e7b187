"""A node, a database, and the instances of one driver's consumer."""

import contextlib
import itertools
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import waltz

from .consumer import Consumer
from .databases import Database, Postgres
from .drivers import Driver
from .waiting import TIMEOUT

_PARTITIONS = 128
"""Each scenario takes one or a few."""


class Processes:
    """Starts consumer processes, and keeps those that can be reused until another driver has its turn."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._idle: dict[Driver, list[Consumer]] = {}

    def take(self, driver: Driver) -> Consumer:
        for other in [other for other in self._idle if other != driver]:
            for consumer in self._idle.pop(other):
                consumer.kill()
        idle = self._idle.get(driver)
        return (
            idle.pop()
            if idle
            else Consumer(driver.command, Path(tempfile.mkdtemp(prefix=driver.name, dir=self._folder)))
        )

    def give_back(self, driver: Driver, consumer: Consumer) -> None:
        if driver.reuses_process:
            self._idle.setdefault(driver, []).append(consumer)
        else:
            consumer.kill()

    def close(self) -> None:
        for consumer in itertools.chain(*self._idle.values()):
            consumer.kill()


class Deployment:
    """Instances start when a scenario first needs them, and keep running for the next scenario."""

    def __init__(self, driver: Driver, database: Database, processes: Processes, folder: Path) -> None:
        self.driver, self.database, self._processes = driver, database, processes
        self.running: list[Consumer] = []
        self.unused_partitions = iter(range(1, _PARTITIONS))
        self._statements = "prepared"
        database.reset()
        assert "WALTZ_TEST_PROGRAM" in os.environ, "WALTZ_TEST_PROGRAM must name the program `waltz`"
        command = [os.environ["WALTZ_TEST_PROGRAM"], "serve", "--while-stdin-open", "--listen=0"]
        command += [f"--data={folder / 'data'}", f"--partitions={_PARTITIONS}"]
        with (folder / "node.log").open("w") as log:
            self._node = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        announced = self._node.stdout and re.search(rb"127\.0\.0\.1:\d+", self._node.stdout.readline())
        assert announced, f"the node did not start: see {log.name}"
        self._address = announced[0].decode()
        self.client = waltz.connect(self._address)

    def instance(self, number: int) -> Consumer:
        while len(self.running) <= number:
            consumer = self._processes.take(self.driver)
            self.running.append(consumer)
            consumer.forget_output()
            consumer.send("start", self._address, self.database.url, self._statements)
            # Spring needs many seconds of processor time to start, and other drivers start at the same time.
            consumer.reply(5 * TIMEOUT)
            # Some drivers create the marks table when they first need it. Partition 0 always stays empty.
            for command in (["mount", "0"], ["flush"], ["unmount"]):
                consumer.ask(*command)
        return self.running[number]

    @contextlib.contextmanager
    def behind_pgbouncer(self, mode: str) -> Iterator[None]:
        """Stops the instances. Instances that start in the block are configured for PgBouncer, and end with it."""
        assert isinstance(self.database, Postgres)
        self.stop_instances()
        self._statements = "unprepared" if mode == "transaction" else "prepared"
        try:
            with self.database.behind_pgbouncer(mode):
                yield
                self.stop_instances()
        finally:
            self._statements = "prepared"

    def stop_instances(self) -> None:
        while self.running:
            self.running[-1].ask("stop")
            self._processes.give_back(self.driver, self.running.pop())

    def kill_instances(self) -> None:
        while self.running:
            self.running.pop().kill()

    def close(self) -> None:
        try:
            self.stop_instances()
        finally:
            self.kill_instances()
            self.client.close()
            self._node.kill()
            self._node.communicate()
