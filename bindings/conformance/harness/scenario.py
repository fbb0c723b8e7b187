"""What a scenario works with: one partition of the log, and its rows and mark in the database."""

import functools
import re
from collections.abc import Sequence
from pathlib import Path

import waltz

from .consumer import Consumer
from .databases import ServerDatabase
from .deployment import Deployment
from .steps import Step, Switch, insert, sql
from .submissions import ANY_NUMBER, Submission
from .waiting import TIMEOUT, until

Row = tuple[int, str]
"""The id of the transaction that inserted a row, and the row's note."""

ENDED = "the application ended the database transaction"
"""The reason that is reported for a partition that only an operator can start again."""

ALL_ROWS = waltz.Lock("rows", 0)


class Scenario:
    """Appends scripts, and remembers the rows that applying each of them exactly once must leave."""

    def __init__(self, deployment: Deployment, folder: Path) -> None:
        self.deployment, self.driver, self.database = deployment, deployment.driver, deployment.database
        self.partition = next(deployment.unused_partitions)
        self._folder = folder
        self._switches: list[Switch] = []
        self._cleanups: list[str] = []
        self._expected: list[Row] = []
        self._length = 0

    @property
    def server(self) -> ServerDatabase:
        assert isinstance(self.database, ServerDatabase), "SQLite has no server"
        return self.database

    @functools.cached_property
    def suffix(self) -> int:
        """Makes a name that no recent scenario has used, so that no driver has a prepared statement for it."""
        return next(self.deployment.suffixes)

    def sibling(self) -> Scenario:
        """Another partition of the same log. Create switches on this scenario, which turns them off in the end."""
        return Scenario(self.deployment, self._folder)

    def switch(self) -> Switch:
        self._switches.append(Switch(self._folder / f"switch-{len(self._switches)}"))
        return self._switches[-1]

    def turn_off_switches(self) -> None:
        for switch in self._switches:
            switch.turn_off()

    def create(self, kind: str, name: str, definition: str = "") -> None:
        """Creates an object of the database, such as a table, that is dropped after the scenario.

        A function or a trigger that stayed would keep the decisions of later scenarios from sharing trials.
        """
        self.database.execute(f"CREATE {kind} {name} {definition}")
        cascade = " CASCADE" if self.database.dialect == "postgresql" else ""
        self._cleanups.append(f"DROP {kind} IF EXISTS {name.partition('(')[0]}{cascade}")

    def create_table(self, prefix: str, columns: str, *rows: str) -> str:
        """Returns the table's name. If a trial writes the table, `deployment.py` has to list the prefix."""
        name = f"{prefix}_{self.suffix}"
        self.create("TABLE", name, f"({columns})")
        for row in rows:
            self.database.execute(f"INSERT INTO {name} VALUES ({row})")
        return name

    def clean_up(self) -> None:
        while self._cleanups:
            self.database.execute(self._cleanups.pop())

    def append(self, count: int) -> None:
        """Appends ordinary transactions. Each inserts one row, whose note is the transaction's id."""
        self._append([([insert(str(id))], [str(id)]) for id in range(self._length, self._length + count)])

    def append_script(self, *steps: Step, notes: list[str]) -> None:
        """Appends one transaction, which in the end must have inserted rows with these notes."""
        self._append([(list(steps), notes)])

    def append_between_inserts(self, *steps: Step) -> None:
        """Appends one transaction that writes before and after the steps, so that a partial apply is visible."""
        self.append_script(insert("before"), *steps, insert("after"), notes=["before", "after"])

    def expect_decisions(self, count: int) -> None:
        """A decision notes how many rows it saw. After ordinary transactions only, that must be its own id."""
        self._expected += [(id, str(id)) for id in range(self._length, self._length + count)]
        self._length += count

    def queue(self, consumer: Consumer, *submissions: Submission) -> None:
        """Lets the decisions wait in this order, so that one trial finds them all when it begins.

        They wait behind a call whose `apply` fails, because no decision joins a trial after that.
        """
        gate = self.switch()
        blocker = Submission(gate.path.name, self.partition, [ANY_NUMBER], [Step("fail")], gate=gate)
        consumer.submit(blocker)
        until(lambda: consumer.arrivals(gate), "the first decision to begin")
        for count, submission in enumerate(submissions, start=2):
            consumer.submit(submission)
            consumer.await_pending(count)
        gate.turn_off()

    def mount(self, instance: int = 0, siblings: Sequence[Scenario] = ()) -> Consumer:
        """Has an instance consume the partition. What was appended before reaches it as one batch."""
        consumer = self.deployment.instance(instance)
        consumer.ask("mount", *(scenario.partition for scenario in (self, *siblings)))
        return consumer

    def warm_up(self, instance: int) -> None:
        """Has an instance apply a transaction of another partition, for scenarios that count attempts.

        A JVM loads classes in its first `apply`. That can outlast the idle timeout, and the batch is then repeated.
        """
        other = self.sibling()
        other.append(1)
        consumer = other.mount(instance)
        consumer.ask("flush")
        consumer.ask("unmount")
        consumer.forget_output()

    def restart(self) -> Consumer:
        self.deployment.stop_instances()
        return self.mount()

    def rows(self) -> list[Row]:
        """The partition's rows, in the order of their insertion."""
        query = f"SELECT transaction_id, note FROM applied WHERE partition_id = {self.partition} ORDER BY id"
        return [(id, note) for id, note in self.database.execute(query)]

    def logged_notes(self) -> list[Row]:
        """The id of each transaction in the log, and the argument of its first step."""
        with self.deployment.client.feed(self.partition, until_now=True) as feed:
            return [(transaction.id, transaction.data.decode().split("\t")[1]) for transaction in feed]

    def rebuild(self, *resets: str) -> None:
        """Applies the partition again from its beginning. The statements reset the tables other than `applied`."""
        for consumer in self.deployment.running:
            consumer.ask("unmount")
        for statement in (*resets, f"DELETE FROM applied WHERE partition_id = {self.partition}"):
            self.database.execute(statement)
        self.store("next_id = 0")
        self.mount().ask("flush")

    def expected_rows(self, before: int) -> list[Row]:
        return [row for row in self._expected if row[0] < before]

    def open_account(self) -> Step:
        """Returns a step that deposits 1. Unlike an insert, it silently does nothing if its table appears empty."""
        self.database.execute(f"INSERT INTO accounts (partition_id, balance) VALUES ({self.partition}, 0)")
        return sql(f"UPDATE accounts SET balance = balance + 1 WHERE partition_id = {self.partition}")

    def balance(self) -> int:
        return int(self.database.execute(f"SELECT balance FROM accounts WHERE partition_id = {self.partition}")[0][0])

    def stored(self, column: str) -> object:
        """A column of the partition's row in the marks table, or `None` if there is no such row yet."""
        found = self.database.execute(f"SELECT {column} FROM waltz_marks WHERE partition_id = {self.partition}")
        return found[0][0] if found else None

    def store(self, assignment: str) -> None:
        self.database.execute(f"UPDATE waltz_marks SET {assignment} WHERE partition_id = {self.partition}")

    def set_back(self, next_id: int) -> None:
        """Atomically restores the state before a transaction, as a failover to a lagging replica does."""
        self.database.execute("BEGIN")
        self.store(f"next_id = {next_id}")
        self.database.execute(
            f"DELETE FROM applied WHERE partition_id = {self.partition} AND transaction_id >= {next_id}"
        )
        self.database.execute("COMMIT")

    def assert_applied_before(self, next_id: int) -> None:
        assert (self.stored("next_id"), self.rows()) == (next_id, self.expected_rows(before=next_id))

    def await_all_applied_once(self) -> None:
        # A full batch takes hundreds of round trips, and shows no progress before it commits.
        timeout = TIMEOUT + self._length / 2
        until(lambda: self.stored("next_id") == self._length, f"next_id to reach {self._length}", timeout)
        self.assert_applied_before(self._length)

    def await_stall(self, consumer: Consumer, at: int, reason: str) -> None:
        """The consumer stops before a transaction, and tells both its health check and its log why."""

        def is_reported() -> bool:
            next_id = self.stored("next_id")
            assert not isinstance(next_id, int) or next_id <= at, f"the mark has passed transaction {at}"
            return re.search(reason, consumer.ask("stall", self.partition)) is not None

        until(is_reported, f"a stall that matches {reason!r}")
        self.await_logged(consumer, reason)

    def await_stop(self, consumer: Consumer) -> None:
        """The consumer reports that the first batch escaped its transaction, and leaves a negative mark."""
        self.await_stall(consumer, at=0, reason=ENDED)
        next_id = self.stored("next_id")
        assert isinstance(next_id, int) and next_id < 0

    def await_logged(self, consumer: Consumer, pattern: str) -> None:
        until(lambda: re.search(pattern, consumer.log.read()), f"a log line that matches {pattern!r}")

    def _append(self, scripts: list[tuple[list[Step], list[str]]]) -> None:
        client = self.deployment.client
        appends = [
            client.append_nowait(self.partition, "\n".join(map(str, steps)), append_locks=[ALL_ROWS])
            for steps, _ in scripts
        ]
        for append, (_, notes) in zip(appends, scripts, strict=True):
            assert append.result() == self._length
            self._expected += [(self._length, note) for note in notes]
            self._length += 1
