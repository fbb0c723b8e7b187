"""A node, a database, and the instances of one driver's consumer."""

import contextlib
import itertools
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import waltz

from .consumer import Consumer
from .databases import TABLES, Database, Postgres
from .drivers import Driver
from .node import start_node
from .waiting import IS_LONG, TIMEOUT, until

_PARTITIONS = 448 if IS_LONG else 256
"""Each scenario takes one or a few."""
_SUFFIXES = range(64)
"""A scenario that creates tables takes the next one for their names. An instance has to declare them at its start."""
_WRITTEN_PREFIXES = ("days", "lines", "orders", "prices", "products", "sales", "stock", "tokens")
"""The tables of scenarios that `apply` writes."""


@dataclass(frozen=True)
class Options:
    """What an instance is started with."""

    has_trials: bool
    has_independent_partitions: bool = False
    mount_timeout: int = 30
    """In seconds."""

    def arguments(self) -> list[str]:
        partitions = "independent" if self.has_independent_partitions else "shared"
        of_scenarios = [f"{prefix}_{n}" for prefix in _WRITTEN_PREFIXES for n in _SUFFIXES]
        owned = ",".join([*TABLES, *of_scenarios])
        return ["bank" if self.has_trials else "", partitions, f"{self.mount_timeout}s", "applied.id", owned]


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
        self.options = Options(has_trials=False)
        """An instance that was started with other options restarts at its next use."""
        self.own_options: dict[int, Options] = {}
        """The exceptions from `options`, by the number of the instance."""
        self._started_with: dict[Consumer, Options] = {}
        self.unused_partitions = iter(range(1, _PARTITIONS))
        self.suffixes = itertools.cycle(_SUFFIXES)
        self._statements = "prepared"
        database.reset()
        self.node = start_node(folder, _PARTITIONS)
        self.client = waltz.connect(self.node.address)

    def instance(self, number: int) -> Consumer:
        while len(self.running) <= number:
            self._start_instance(len(self.running))
        if self._started_with[self.running[number]] != self._options_of(number):
            self._stop_instance(number)
            self._start_instance(number)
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
            self._stop_instance(len(self.running) - 1)

    def kill_instance(self, consumer: Consumer) -> None:
        self.running.remove(consumer)
        consumer.kill()

    def kill_instances(self) -> None:
        while self.running:
            self.running.pop().kill()

    def close(self) -> None:
        try:
            self.stop_instances()
        finally:
            self.kill_instances()
            self.client.close()
            self.node.kill()

    def _options_of(self, number: int) -> Options:
        return self.own_options.get(number, self.options)

    def _start_instance(self, number: int) -> None:
        consumer = self._processes.take(self.driver)
        self.running.insert(number, consumer)
        options = self._started_with[consumer] = self._options_of(number)
        consumer.forget_output()
        consumer.send("start", self.node.address, self.database.url, self._statements, *options.arguments())
        # Spring needs many seconds of processor time to start, and other drivers start at the same time.
        consumer.reply(5 * TIMEOUT)
        # Some drivers create the marks table when they first need it. Partition 0 always stays empty.
        consumer.ask("mount", 0)
        # On a busy machine, `flush` alone could run into a short mount timeout.
        until(lambda: not consumer.ask("health"), "the instance to become healthy")
        consumer.ask("flush")
        if options.has_trials:
            # A JVM loads classes in its first decision. That can take longer than a trial allows, so it may fail.
            consumer.begin_decision(0, outcome="decline")
            consumer.reply()
            consumer.forget_output()
        consumer.ask("unmount")

    def _stop_instance(self, number: int) -> None:
        self.running[number].ask("stop")
        self._processes.give_back(self.driver, self.running.pop(number))
