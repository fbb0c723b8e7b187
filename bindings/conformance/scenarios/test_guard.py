"""Scenarios in which the application tries to end the database transaction that advances the mark."""

import pytest
from harness.consumer import Consumer
from harness.scenario import ENDED, Scenario
from harness.steps import Step, insert, sql

only_on = pytest.mark.only_on

REFUSED = "is refused|not allowed"


def assert_refused(scenario: Scenario, step: Step, at: int, of: int) -> None:
    bug = scenario.switch()
    scenario.append(at)
    scenario.append_between_inserts(step.only_while(bug))
    scenario.append(of - at - 1)
    consumer = scenario.mount()

    scenario.await_stall(consumer, at=at, reason=REFUSED)
    scenario.assert_applied_before(at)
    assert consumer.attempts(at - 1) > 1, "the prefix was in the refused batch, and was rolled back with it"

    bug.turn_off()
    scenario.await_all_applied_once()


@only_on("mysql")
def test_analyze_table_is_refused_in_a_full_batch(scenario: Scenario) -> None:
    assert_refused(scenario, sql("ANALYZE TABLE counters"), at=10, of=256)


@pytest.mark.parametrize(
    "statement",
    [
        pytest.param("BEGIN", id="begin"),
        pytest.param("ROLLBACK", id="rollback"),
        pytest.param("/* done */ COMMIT", id="commit_after_comment"),
        pytest.param("DELETE FROM counters WHERE id = 0; COMMIT", id="commit_as_second_statement"),
        pytest.param("/* a /* nested */ comment */ COMMIT", id="nested_comment", marks=only_on("postgresql")),
        pytest.param("/*!50000 COMMIT */", id="executable_comment", marks=only_on("mysql")),
        pytest.param("SET autocommit=1", id="autocommit", marks=only_on("mysql")),
        pytest.param("CREATE TABLE IF NOT EXISTS counters (id INTEGER)", id="create_table", marks=only_on("mysql")),
    ],
)
def test_a_statement_that_ends_the_transaction_is_refused(scenario: Scenario, statement: str) -> None:
    assert_refused(scenario, sql(statement), at=2, of=5)


def test_a_swallowed_refusal_leaves_the_transaction_open(scenario: Scenario) -> None:
    """The failure afterwards can only roll everything back if the COMMIT never reached the database."""
    bug = scenario.switch()
    scenario.append(2)
    scenario.append_between_inserts(sql("COMMIT").swallowed(), Step("fail").only_while(bug))
    consumer = scenario.mount()

    scenario.await_stall(consumer, at=2, reason="scripted failure")
    scenario.assert_applied_before(2)

    bug.turn_off()
    scenario.await_all_applied_once()


@pytest.mark.parametrize(
    "statement",
    [
        pytest.param("DELETE FROM applied WHERE note = '; COMMIT' -- ; COMMIT", id="commit_in_text_and_comment"),
        pytest.param("SET LOCAL search_path TO public", id="search_path", marks=only_on("postgresql")),
        pytest.param("DO $$ BEGIN PERFORM 1; END $$", id="code_block", marks=only_on("postgresql")),
        pytest.param("SET @autocommit = 1", id="user_variable", marks=only_on("mysql")),
    ],
)
def test_a_harmless_statement_is_executed(scenario: Scenario, statement: str) -> None:
    scenario.append_between_inserts(sql(statement))
    scenario.append(1)
    consumer = scenario.mount()

    scenario.await_all_applied_once()
    assert not consumer.events("raised")


@only_on("postgresql")
@pytest.mark.parametrize("setting", ["search_path TO pg_catalog", "ROLE pg_monitor"])
def test_a_local_setting_that_hides_the_marks_table_does_no_harm(scenario: Scenario, setting: str) -> None:
    scenario.append_script(insert("only"), sql(f"SET LOCAL {setting}"), notes=["only"])
    consumer = scenario.mount()

    scenario.await_all_applied_once()
    assert not consumer.events("raised")


def test_nested_savepoints_work(scenario: Scenario) -> None:
    for _ in range(2):
        scenario.append_script(
            insert("before"), Step("savepoints"), insert("after"), notes=["before", "outer", "after"]
        )
    scenario.mount()

    scenario.await_all_applied_once()


@pytest.mark.only_with("has_raw_connection")
@pytest.mark.every_pair
def test_the_commit_method_commits_nothing(scenario: Scenario) -> None:
    """The driver may refuse the call or defer it, but a later failure must still roll everything back."""
    bug = scenario.switch()
    scenario.append(2)
    scenario.append_between_inserts(Step("commit").only_while(bug), Step("fail").only_while(bug))
    consumer = scenario.mount()

    scenario.await_stall(consumer, at=2, reason=".")
    scenario.assert_applied_before(2)
    assert consumer.events("raised")

    bug.turn_off()
    scenario.await_all_applied_once()


@pytest.mark.only_with("has_raw_connection")
def test_a_commit_past_the_guard_stops_the_partition_until_it_is_repaired(scenario: Scenario) -> None:
    bug = scenario.switch()
    stop_in_transaction_10(scenario, Step("raw_commit").only_while(bug))
    next_id, committed = scenario.stored("next_id"), [*scenario.expected_rows(before=10), (10, "before")]
    assert scenario.rows() == committed, "the rest of the batch is rolled back"

    # Nothing but the marks table tells the next instance that the rows are incomplete.
    bug.turn_off()
    consumer = scenario.restart()
    scenario.await_logged(consumer, ENDED)
    assert (scenario.stored("next_id"), scenario.rows()) == (next_id, committed)
    assert not consumer.events("applying")

    # The operator keeps the transactions that are complete.
    scenario.set_back(10)
    scenario.await_all_applied_once()


@pytest.mark.only_with("has_raw_connection")
def test_a_failure_after_a_commit_past_the_guard_is_not_retried(scenario: Scenario) -> None:
    consumer = stop_in_transaction_10(scenario, Step("raw_commit"), Step("fail"))
    assert scenario.rows() == [*scenario.expected_rows(before=10), (10, "before")]
    assert consumer.attempts(0) == 1


@pytest.mark.only_with("has_raw_connection")
def test_a_rollback_past_the_guard_stops_the_partition(scenario: Scenario) -> None:
    bug = scenario.switch()
    stop_in_transaction_10(scenario, Step("raw_rollback").only_while(bug))
    assert scenario.rows() == [], "the rest of the batch is rolled back too"

    bug.turn_off()
    scenario.set_back(0)
    scenario.await_all_applied_once()


def stop_in_transaction_10(scenario: Scenario, *steps: Step) -> Consumer:
    scenario.append(10)
    scenario.append_between_inserts(*steps)
    scenario.append(9)
    consumer = scenario.mount()
    scenario.await_stop(consumer)
    return consumer
