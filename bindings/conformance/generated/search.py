"""Searches the interleavings of the partitions for one that explains a history.

The search goes depth first, and remembers its dead ends, as linearizability checkers do. It first tries the order in
which `apply` ran, so a correct history rarely makes it go back.
"""

import math
from dataclasses import dataclass
from datetime import UTC, datetime

from .case import Call, Case, Read
from .events import conclude
from .footprints import applies_to_shared_rows, is_private
from .history import Entry, Fault, History, Outcome
from .rows import Rows
from .serial import SerialDatabase

_MOST_STEPS = 20_000

Positions = tuple[int, ...]
"""How many transactions of each partition are applied."""


@dataclass(frozen=True)
class _Observation:
    """A decision whose rows, and whose error if it has one, must be those of some state between two transactions."""

    number: int
    call: Call
    outcome: Outcome


def find_serial_order(case: Case, history: History, database: SerialDatabase) -> None:
    """Raises `Fault` if there is none."""
    search = _Search(case, history, database)
    if not search.extend((0,) * case.partitions, frozenset(search.observations), []):
        raise Fault("no serial order explains the rows and answers", search.best_attempt)


class _Search:
    def __init__(self, case: Case, history: History, database: SerialDatabase) -> None:
        self._case = case
        self._history = history
        self._database = database
        self._dead_ends: dict[tuple[Positions, frozenset[int]], set[tuple[Rows, ...]]] = {}
        self._steps = 0
        self._longest = -1
        self.best_attempt = ""
        logged = {entry.event.number for log in history.logs for entry in log}
        self.observations = {
            number: _Observation(number, call, outcome)
            for number, outcome in history.outcomes.items()
            if isinstance(call := case.schedule[number], Call) and (number in logged or not outcome.has_timed_out)
        }

    def extend(self, positions: Positions, unexplained: frozenset[int], order: list[int]) -> bool:
        """Whether the transactions in `order`, which the database has applied, are the beginning of a serial order."""
        tails = [log[position:] for log, position in zip(self._history.logs, positions, strict=True)]
        remaining = [entry for log in tails for entry in log]
        # Whatever began after the horizon has to see a transaction that is not applied yet.
        horizon = min(map(self._applied_by, remaining), default=math.inf)
        mismatches = {
            number: self._observe(self.observations[number])
            for number in unexplained
            if self._history.outcomes[number].began < horizon
        }
        unexplained -= {number for number, mismatch in mismatches.items() if mismatch is None}
        # A decision can't have seen a transaction that nobody had begun to apply.
        next_application = min(map(self._first_applied, remaining), default=math.inf)
        if overdue := [number for number in unexplained if self._seen_by(number) < next_application]:
            return self._accept(order, mismatches.get(min(overdue), f"call {min(overdue)} has to come earlier"))
        if not remaining:
            return self._accept(order, self._compare_tables())
        dead_ends = self._dead_ends.setdefault((positions, unexplained), set())
        if dead_ends and self._database.tables() in dead_ends:
            return False
        for entry in sorted((log[0] for log in tails if log), key=self._last_applied):
            number = entry.event.number
            is_due = self._history.outcomes[number].began < horizon
            may_be_next = is_due and self._accept(order, mismatches.get(number))
            if may_be_next and self._extend_with(entry, positions, unexplained, order):
                return True
        dead_ends.add(self._database.tables())
        return False

    def _extend_with(self, entry: Entry, positions: Positions, unexplained: frozenset[int], order: list[int]) -> bool:
        self._steps += 1
        if self._steps > _MOST_STEPS:
            raise Fault("the search for a serial order has given up", self.best_attempt)
        advanced = tuple(position + (part == entry.event.partition) for part, position in enumerate(positions))
        with self._database.undoing():
            mismatch = self._compare_decision(entry) or self._compare_application(entry)
            return self._accept(order, mismatch) and self.extend(advanced, unexplained, [*order, entry.event.number])

    def _accept(self, order: list[int], mismatch: str | None) -> bool:
        """Returns whether there is no mismatch. Keeps the one that came latest, for the report."""
        if mismatch is not None and len(order) > self._longest:
            self._longest = len(order)
            self.best_attempt = f"the best attempt applies {order}, and then {mismatch}"
        return mismatch is None

    def _observe(self, observation: _Observation) -> str | None:
        reads = self._case.operations[observation.call.operation].reads
        if self._may_see_read_only_anomaly(observation.call):
            reads = tuple(read for read in reads if is_private(self._case, read))
        mismatch = self._compare_reads(observation, reads)
        is_rejected = observation.outcome.error is not None and not observation.outcome.has_timed_out
        return mismatch or (self._compare_error(observation) if is_rejected else None)

    def _may_see_read_only_anomaly(self, call: Call) -> bool:
        """PostgreSQL's snapshots can show a batch without one of another partition that is serialized before it."""
        case = self._case
        has_concurrent_batches = case.dialect == "postgresql" and case.partitions > 1 and applies_to_shared_rows(case)
        return has_concurrent_batches and not case.instances[call.instance].has_trials

    def _compare_decision(self, entry: Entry) -> str | None:
        """A decision's rows must still be the same when its transaction is applied.

        Locks can't protect the rows of other partitions. Only a trial that commits protects those too.
        """
        observation = self.observations.get(entry.event.number)
        if observation is None:
            return None
        has_trials = self._case.instances[observation.call.instance].has_trials
        has_committed_trial = has_trials and len(observation.outcome.applications) == 1
        reads = self._case.operations[observation.call.operation].reads
        protected = tuple(read for read in reads if has_committed_trial or is_private(self._case, read))
        return self._compare_reads(observation, protected)

    def _compare_reads(self, observation: _Observation, reads: tuple[Read, ...]) -> str | None:
        assert observation.outcome.readings is not None
        all_reads = self._case.operations[observation.call.operation].reads
        for read, rows in zip(all_reads, observation.outcome.readings, strict=True):
            if read in reads and (expected := self._database.read(observation.call, read)) != rows:
                return f"the decision of call {observation.number} has read t{read.table} {_difference(rows, expected)}"
        return None

    def _compare_error(self, observation: _Observation) -> str | None:
        assert observation.outcome.readings is not None
        event = conclude(self._case, observation.number, observation.call, observation.outcome.readings)
        assert event is not None
        with self._database.undoing():
            expected = self._database.apply(Entry(0, datetime.now(UTC), event))
        error = observation.outcome.error
        if type(expected) is type(error):
            return None
        instead = f"fails with {expected!r}" if isinstance(expected, Exception) else "succeeds"
        return f"call {observation.number} has failed with {error!r}, but serially it {instead}"

    def _compare_application(self, entry: Entry) -> str | None:
        """The last `apply` of a transaction is the one that was committed. Its reads end most wrong orders early."""
        number = entry.event.number
        expected = self._database.apply(entry)
        if isinstance(expected, Exception):
            return f"the transaction of call {number} fails with {expected!r}"
        applications = self._history.outcomes[number].applications
        if not applications or applications[-1].readings is None:
            return f"the transaction of call {number} was never applied to its end"
        for rows, expected_rows in zip(applications[-1].readings, expected, strict=True):
            if rows != expected_rows:
                return f"the `apply` of call {number} has read {_difference(rows, expected_rows)}"
        return None

    def _compare_tables(self) -> str | None:
        for table, (rows, expected) in enumerate(zip(self._history.tables, self._database.tables(), strict=True)):
            if rows != expected:
                return f"t{table} ends {_difference(rows, expected)}"
        return None

    def _applied_by(self, entry: Entry) -> float:
        outcome = self._history.outcomes[entry.event.number]
        return outcome.ended if outcome.is_applied else math.inf

    def _seen_by(self, number: int) -> float:
        """When a call had seen the state that explains it. A failed `apply` sees it after the decision."""
        outcome = self._history.outcomes[number]
        return outcome.decided if outcome.error is None or outcome.has_timed_out else outcome.ended

    def _first_applied(self, entry: Entry) -> float:
        applications = self._history.outcomes[entry.event.number].applications
        return applications[0].began if applications else -math.inf

    def _last_applied(self, entry: Entry) -> float:
        applications = self._history.outcomes[entry.event.number].applications
        return applications[-1].ended if applications else math.inf


def _difference(rows: Rows, expected: Rows) -> str:
    surplus = [row for row in rows if rows.count(row) > expected.count(row)]
    missing = [row for row in expected if row not in rows]
    return f"with the rows {surplus} in place of {missing}"
