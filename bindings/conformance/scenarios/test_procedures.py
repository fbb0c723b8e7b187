"""Scenarios with stored procedures of MySQL, which can end their caller's transaction where no guard sees it."""

import pytest
from harness.scenario import Scenario
from harness.steps import Step, insert, sql

pytestmark = [pytest.mark.only_on("mysql"), pytest.mark.only_with("calls_procedures")]

INSERT = "INSERT INTO applied (partition_id, transaction_id, note) VALUES (part, id, 'called');"
FAIL = "SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'the procedure fails';"


def call(scenario: Scenario, id: int, body: str) -> Step:
    """Defines a procedure, and returns its call for the transaction with this id."""
    name = f"procedure_{scenario.partition}_{id}"
    scenario.database.execute(f"DROP PROCEDURE IF EXISTS {name}")
    scenario.database.execute(f"CREATE PROCEDURE {name}(part INTEGER, id BIGINT) BEGIN {body} END")
    return sql(f"{{call {name}({scenario.partition}, {id})}}")


def test_a_procedure_is_part_of_its_transaction(scenario: Scenario) -> None:
    bug = scenario.switch()
    for id in range(2):
        scenario.append_script(call(scenario, id, INSERT), insert("after"), notes=["called", "after"])
    scenario.append_between_inserts(call(scenario, 2, INSERT + FAIL).only_while(bug))
    consumer = scenario.mount()

    scenario.await_stall(consumer, at=2, reason="the procedure fails")
    scenario.assert_applied_before(2)

    bug.turn_off()
    scenario.await_all_applied_once()


@pytest.mark.parametrize(
    ("body", "left"),
    [
        pytest.param(f"{INSERT} COMMIT;", [(0, "0"), (1, "called")], id="commit"),
        pytest.param(f"ROLLBACK; {INSERT} COMMIT; {FAIL}", [(1, "called")], id="rollback_commit_and_error"),
    ],
)
def test_a_procedure_that_commits_stops_the_partition(
    scenario: Scenario, body: str, left: list[tuple[int, str]]
) -> None:
    scenario.append(1)
    scenario.append_script(call(scenario, 1, body), notes=["called"])
    scenario.append(1)
    consumer = scenario.mount()

    scenario.await_stop(consumer)
    assert scenario.rows() == left
    assert (consumer.attempts(1), consumer.attempts(2)) == (1, 0)
