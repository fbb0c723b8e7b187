"""Scenarios in which a session reads PostgreSQL's catalog, but nobody migrates. Waltz must then run its code once."""

import pytest
from harness.consumer import Consumer
from harness.scenario import Scenario
from harness.steps import Switch, comment, sql, wait
from harness.submissions import VALUE, Submission, query
from harness.waiting import until

pytestmark = pytest.mark.only_on("postgresql")

READ_CATALOG = "SELECT COUNT(*) FROM information_schema.tables WHERE table_name = 'applied'"
USE_TEMPORARY_TABLE = (
    "CREATE TEMPORARY TABLE scratch (id SERIAL PRIMARY KEY, note TEXT DEFAULT '' CHECK (note <> 'bad'))",
    "INSERT INTO scratch DEFAULT VALUES",
)
OTHER_WORK = {
    "writes": ["UPDATE counters SET total = total"],
    "statistics": ["ANALYZE counters", "VACUUM counters"],
    "kept_temporary_table": USE_TEMPORARY_TABLE,
    "dropped_temporary_table": [*USE_TEMPORARY_TABLE, "DROP TABLE scratch"],
    "aborted_migration": ["BEGIN", "CREATE TABLE abandoned (id INTEGER)", "ROLLBACK"],
}
"""What another session does after the snapshot has begun."""
ROUNDS = 3
"""The first round has a cold session."""

each_other_work = pytest.mark.parametrize("work", OTHER_WORK)


def work_at(gate: Switch, scenario: Scenario, consumer: Consumer, work: str) -> None:
    scenario.database.execute("DISCARD TEMPORARY")
    until(lambda: consumer.arrivals(gate), "the database transaction to begin")
    for statement in OTHER_WORK[work]:
        scenario.database.execute(statement)
    gate.turn_off()


@each_other_work
@pytest.mark.also_with_trials
def test_a_decision_that_reads_the_catalog_runs_once(scenario: Scenario, work: str) -> None:
    consumer = scenario.restart()
    for id in range(ROUNDS):
        gate = scenario.switch()
        call = Submission(f"call-{id}", scenario.partition, [query(READ_CATALOG)], [comment(VALUE)], gate=gate)
        consumer.submit(call)
        work_at(gate, scenario, consumer, work)

        assert consumer.await_outcomes(call) == [str(id)]
        assert consumer.arrivals(gate) == 1


@each_other_work
def test_an_apply_that_reads_the_catalog_and_uses_a_temporary_table_runs_once(scenario: Scenario, work: str) -> None:
    consumer = scenario.restart()
    for id in range(ROUNDS):
        gate = scenario.switch()
        steps = map(sql, (READ_CATALOG, *USE_TEMPORARY_TABLE, "DROP TABLE scratch"))
        scenario.append_between_inserts(wait(gate), *steps)
        work_at(gate, scenario, consumer, work)

        scenario.await_all_applied_once()
        assert consumer.attempts(id) == 1
