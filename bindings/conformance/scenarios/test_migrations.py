"""Scenarios in which a migration rewrites a table after Waltz has taken its snapshot.

PostgreSQL shows such a table as empty, without an error. MySQL usually fails the query with error 1412.
"""

import contextlib
import os
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.databases import Postgres
from harness.migrations import MIGRATIONS
from harness.pgbouncer import TRACKING, can_track_statements
from harness.scenario import Scenario
from harness.steps import Switch, comment, wait
from harness.submissions import VALUE, Submission, query
from harness.waiting import until

pytestmark = pytest.mark.only_on("postgresql", "mysql")

each_migration = pytest.mark.parametrize("kind", list(MIGRATIONS["postgresql"]))


@contextlib.contextmanager
def across_migration(scenario: Scenario, kind: str, table: str) -> Iterator[Switch]:
    """The block starts a batch or a decision with this gate. The migration commits before that can use the table."""
    migration, gate = MIGRATIONS[scenario.database.dialect][kind], scenario.switch()
    with migration.held(scenario.database, table):
        yield gate
        until(lambda: scenario.deployment.instance(0).arrivals(gate), "the database transaction to begin")
        if migration.holds_lock:
            gate.turn_off()
            until(scenario.server.has_wait_for_table, "a statement to wait for the migration")
    gate.turn_off()


@each_migration
@pytest.mark.also_with_trials
def test_an_apply_across_a_migration_loses_nothing(scenario: Scenario, kind: str) -> None:
    deposit = scenario.open_account()
    scenario.append_between_inserts(deposit)
    scenario.mount().ask("flush")

    with across_migration(scenario, kind, "accounts") as gate:
        scenario.append_between_inserts(wait(gate), deposit)

    scenario.await_all_applied_once()
    assert scenario.balance() == 2


@each_migration
@pytest.mark.parametrize("outcome", ["append", "decline", "raise"])
@pytest.mark.also_with_trials
def test_a_decision_across_a_migration_sees_all_rows(scenario: Scenario, kind: str, outcome: str) -> None:
    scenario.append(3)
    consumer = scenario.mount()
    consumer.ask("flush")

    with across_migration(scenario, kind, "applied") as gate:
        consumer.begin_decision(scenario.partition, gate, outcome)

    expected = {"append": "3", "decline": "declined 3", "raise": "failed .*scripted refusal at 3 rows.*"}
    assert re.fullmatch(expected[outcome], consumer.reply())
    scenario.expect_decisions(1 if outcome == "append" else 0)
    scenario.await_all_applied_once()


def decide_across_a_new_result_type(scenario: Scenario) -> None:
    """PostgreSQL answers "cached plan must not change result type". Some drivers prepare only after five runs."""
    consumer, query, runs = scenario.mount(), "SELECT partition_id FROM accounts", 16
    for id in range(runs):
        assert consumer.decide(scenario.partition, query) == id

    MIGRATIONS[scenario.database.dialect]["alter_type"].run(scenario.database, "accounts")

    for id in range(runs, runs + 4):
        assert consumer.decide(scenario.partition, query) == id
    scenario.expect_decisions(runs + 4)
    scenario.await_all_applied_once()


@pytest.mark.also_with_trials
def test_a_prepared_query_of_a_decision_survives_a_new_result_type(scenario: Scenario) -> None:
    decide_across_a_new_result_type(scenario)


@pytest.mark.only_on("postgresql")
@pytest.mark.also_with_trials
def test_a_prepared_query_survives_a_new_result_type_on_a_server_with_german_messages(scenario: Scenario) -> None:
    assert isinstance(scenario.database, Postgres)
    with scenario.database.speaking_german():
        if "durch Null" not in scenario.database.new_session_error("SELECT 1 / 0"):
            assert "WALTZ_TEST_POSTGRES_BIN" in os.environ, "Debian's server lacks its translations"
            pytest.skip("this server was built without translations")
        scenario.deployment.stop_instances()
        decide_across_a_new_result_type(scenario)
        scenario.deployment.stop_instances()


@pytest.mark.only_on("postgresql")
@pytest.mark.also_with_trials
def test_a_query_that_pgbouncer_has_prepared_survives_a_new_result_type(scenario: Scenario) -> None:
    if not can_track_statements():
        pytest.skip("WALTZ_TEST_PGBOUNCER has to name PgBouncer 1.21 or later")
    with scenario.deployment.behind_pgbouncer(TRACKING):
        decide_across_a_new_result_type(scenario)


@pytest.mark.also_with_trials
def test_a_decision_that_deadlocks_with_a_migration_is_repeated(scenario: Scenario) -> None:
    """They use two tables in opposite orders. A lock on a third table pauses the decision between the two."""
    first, second, pause = (scenario.create_table(name, "id INTEGER", "1") for name in ("first", "second", "pause"))
    reads = [query(f"SELECT COUNT(*) FROM {table}") for table in (second, pause, first)]
    consumer, call = scenario.mount(), Submission("call", scenario.partition, reads, [comment(VALUE)])

    def migrate() -> None:
        with scenario.server.locking_tables(first, second):
            pass

    with ThreadPoolExecutor() as threads, scenario.server.locking_tables(pause):
        consumer.submit(call)
        until(scenario.server.has_wait_for_table, "the decision to pause")
        migration = threads.submit(migrate)
        until(lambda: scenario.server.waits_for_tables() == 2, "the migration to wait for the decision")

    migration.result()
    assert consumer.await_outcomes(call) == ["0"]
    assert len(consumer.events("waiting")) > 1, "the decision was the victim"
