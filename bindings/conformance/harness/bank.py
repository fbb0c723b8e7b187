"""A bank on one partition, and the comparison of its answers and rows with the log."""

import contextlib
import random
from collections.abc import Iterator
from dataclasses import dataclass

from .consumer import Consumer
from .scenario import Row, Scenario
from .steps import comment, insert, sql
from .submissions import VALUE, Submission, query
from .waiting import until

_ACCOUNTS, _OPENING_BALANCE = 3, 10


@dataclass(frozen=True)
class _Transfer:
    payer: int
    payee: int
    amount: int
    submission: Submission


class Bank:
    """Each transfer records the balance that it leaves to the payer, so the log shows any decision on a stale state."""

    def __init__(self, scenario: Scenario, *, instances: int, callers: int, has_locks: bool) -> None:
        self._scenario, self._count, self._callers, self._has_locks = scenario, instances, callers, has_locks
        self._rows = f"partition_id = {scenario.partition}"
        self._random = random.Random(scenario.partition)
        self._transfers: dict[str, _Transfer] = {}
        self._outcomes: dict[str, str] = {}
        for id in range(_ACCOUNTS):
            scenario.database.execute(f"INSERT INTO bank VALUES ({scenario.partition}, {id}, {_OPENING_BALANCE})")

    @contextlib.contextmanager
    def transferring(self) -> Iterator[Consumer]:
        """Starts transfers on all instances, and yields an instance that has begun to decide.

        Afterwards it waits for the outcomes of the instances that are still alive.
        """
        batches = {instance: [self._new_transfer() for _ in range(self._callers)] for instance in self._instances()}
        decisions = {instance: len(instance.events("waiting")) for instance in batches}

        def deciding() -> list[Consumer]:
            return [instance for instance in batches if len(instance.events("waiting")) > decisions[instance]]

        for instance, batch in batches.items():
            instance.submit(*batch)
        until(deciding, "an instance to decide")
        yield deciding()[-1]
        for instance, batch in batches.items():
            if instance in self._scenario.deployment.running:
                instance.await_outcomes(*batch)
            self._outcomes |= instance.outcomes()

    def transfer(self) -> list[str]:
        """Lets every caller make one transfer, and returns the errors."""
        earlier = set(self._outcomes)
        with self.transferring():
            pass
        return [reply for name, reply in self._outcomes.items() if name not in earlier and reply.startswith("failed")]

    def check(self) -> None:
        for instance in self._instances():
            instance.ask("flush")
        balances, rows, ids = self._replay()
        assert ids, "no transfer was committed"
        for name, outcome in self._outcomes.items():
            if outcome.isdigit():
                assert ids.get(name) == int(outcome), f"{name} was acknowledged with an id that it lacks in the log"
            elif outcome.startswith("declined"):
                assert name not in ids, f"{name} was declined, but is in the log"
        assert (self._balances(), self._scenario.rows()) == (balances, rows)
        self._scenario.rebuild(f"UPDATE bank SET balance = {_OPENING_BALANCE} WHERE {self._rows}")
        assert (self._balances(), self._scenario.rows()) == (balances, rows)

    def _instances(self) -> list[Consumer]:
        """Replaces the instances that were killed."""
        return [self._scenario.mount(number) for number in range(self._count)]

    def _new_transfer(self) -> Submission:
        name, amount = f"transfer-{len(self._transfers)}", self._random.randint(1, _OPENING_BALANCE)
        payer, payee = self._random.sample(range(_ACCOUNTS), 2)
        left = query(f"SELECT balance - {amount} FROM bank WHERE {self._rows} AND id = {payer}")
        # A row with a generated key ends its trial, so most transfers insert none.
        reads_id = self._random.random() < 0.2
        steps = [
            (insert if reads_id else comment)(f"{name} {VALUE}"),
            sql(f"UPDATE bank SET balance = balance - {amount} WHERE {self._rows} AND id = {payer}"),
            sql(f"UPDATE bank SET balance = balance + {amount} WHERE {self._rows} AND id = {payee}"),
        ]
        submission = Submission(name, self._scenario.partition, [left], steps, reads_id, self._has_locks)
        self._transfers[name] = _Transfer(payer, payee, amount, submission)
        return submission

    def _replay(self) -> tuple[list[int], list[Row], dict[str, int]]:
        """Returns the balances and rows that follow from the log, and the id of each committed transfer."""
        balances, rows, ids = [_OPENING_BALANCE] * _ACCOUNTS, list[Row](), dict[str, int]()
        for id, note in self._scenario.logged_notes():
            name, left = note.split()
            assert ids.setdefault(name, id) == id, f"{name} was committed twice"
            transfer = self._transfers[name]
            balances[transfer.payer] -= transfer.amount
            balances[transfer.payee] += transfer.amount
            assert balances[transfer.payer] == int(left) >= 0, f"transaction {id} was decided on a stale balance"
            if transfer.submission.reads_id:
                rows.append((id, note))
        return balances, rows, ids

    def _balances(self) -> list[int]:
        rows = self._scenario.database.execute(f"SELECT balance FROM bank WHERE {self._rows} ORDER BY id")
        return [balance for (balance,) in rows]
