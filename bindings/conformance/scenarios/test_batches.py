"""Scenarios that check that the size of a batch changes neither the rows nor whether they can be applied."""

import itertools

import pytest
from harness.scenario import Scenario
from harness.steps import Step, sql, wait


@pytest.mark.parametrize("batch_size", [1, 3, 12])
@pytest.mark.only_with("hooks")
@pytest.mark.every_pair
def test_hooks_write_the_same_rows_in_batches_of_any_size(scenario: Scenario, batch_size: int) -> None:
    """A hook that runs at the end of a batch, and not after its own transaction, counts the rows of later ones."""
    hooks = itertools.cycle(hook for hook in scenario.driver.hooks if hook not in scenario.driver.after_commit_hooks)
    for first in range(0, 12, batch_size):
        for id, hook in zip(range(first, first + batch_size), hooks, strict=False):
            scenario.append_script(Step("hook", hook), notes=[hook, str(2 * id)])
        consumer = scenario.mount()
        consumer.ask("flush")
        consumer.ask("unmount")

    scenario.await_all_applied_once()
    assert not consumer.events("raised")


@pytest.mark.only_with("after_commit_hooks")
@pytest.mark.every_pair
def test_after_commit_hooks_run_after_each_new_transaction_and_after_no_old_one(scenario: Scenario) -> None:
    for hook in scenario.driver.after_commit_hooks:
        scenario.append_script(Step("hook", hook), notes=[hook])
    consumer, gate = scenario.mount(), scenario.switch()
    consumer.ask("flush")
    scenario.await_all_applied_once()

    # The transactions that arrive while `apply` waits at the gate reach it as one batch.
    scenario.append_script(wait(gate), notes=[])
    consumer.await_event("waiting")
    old_rows, hooks = len(scenario.rows()), itertools.cycle(scenario.driver.hooks)
    for number, hook in zip(range(12), hooks, strict=False):
        scenario.append_script(Step("hook", hook), notes=[hook, str(old_rows + 2 * number)])
    gate.turn_off()
    consumer.ask("flush")

    scenario.await_all_applied_once()
    assert not consumer.events("raised")


@pytest.mark.only_on("postgresql")
def test_a_batch_that_exhausts_the_locks_is_split(scenario: Scenario) -> None:
    setting = "current_setting('max_{}')::integer".format
    [(capacity,)] = scenario.database.execute(f"SELECT {setting('locks_per_transaction')} * {setting('connections')}")
    for id in range(16):
        lock = sql(f"SELECT count(pg_advisory_xact_lock({id}, n)) FROM generate_series(1, {capacity // 2}) AS n")
        scenario.append_between_inserts(lock)
    consumer = scenario.mount()

    scenario.await_all_applied_once()
    assert "out of shared memory" in consumer.events("raised")[0]
    scenario.await_logged(consumer, "smaller batches")


@pytest.mark.only_on("mysql")
def test_a_swallowed_error_of_a_large_batch_loses_no_row(scenario: Scenario) -> None:
    """A real limit would need other settings of the server, so a function reports a full binary log cache."""
    scenario.create(
        "FUNCTION",
        "insert_unless_full(part INTEGER, id BIGINT)",
        "RETURNS INTEGER BEGIN"
        # While a batch is applied, `next_id` is -2 minus its first id.
        " IF id + 2 + (SELECT next_id FROM waltz_marks WHERE partition_id = part) >= 3 THEN"
        " SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1197, MESSAGE_TEXT = 'the cache is full'; END IF;"
        " INSERT INTO applied (partition_id, transaction_id, note) VALUES (part, id, 'called'); RETURN 1; END",
    )
    for id in range(12):
        scenario.append_script(
            sql(f"SET @done = insert_unless_full({scenario.partition}, {id})").swallowed(), notes=["called"]
        )
    consumer = scenario.mount()

    scenario.await_all_applied_once()
    assert "the cache is full" in consumer.events("raised")[0]
