"""Scenarios in which the application or the database fails."""

import pytest
from harness.proxy import Cut
from harness.scenario import Scenario
from harness.steps import Step, insert, sql, wait
from harness.waiting import TIMEOUT, until

on_servers = pytest.mark.only_on("postgresql", "mysql")

DUPLICATE_KEY = "INSERT INTO counters VALUES (1, 0)"
DUPLICATE_KEY_ERROR = "(?i)duplicate|unique"


@pytest.mark.parametrize(
    ("step", "reason"),
    [
        pytest.param(Step("fail"), "scripted failure", id="exception"),
        pytest.param(sql(DUPLICATE_KEY), DUPLICATE_KEY_ERROR, id="statement"),
    ],
)
@pytest.mark.every_pair
def test_a_failure_in_mid_batch_keeps_the_prefix_and_nothing_else(scenario: Scenario, step: Step, reason: str) -> None:
    bug = scenario.switch()
    scenario.append(10)
    scenario.append_between_inserts(step.only_while(bug))
    scenario.append(9)
    consumer = scenario.mount()

    scenario.await_stall(consumer, at=10, reason=reason)
    scenario.assert_applied_before(10)
    assert consumer.attempts(9) > 1, "the prefix was in the failing batch, and was rolled back with it"
    assert consumer.attempts(11) == 0

    bug.turn_off()
    scenario.await_all_applied_once()


def test_a_row_that_the_database_rejects_fails_its_own_transaction(scenario: Scenario) -> None:
    """An ORM may send a row long after `apply` has returned. The error must still stop the right transaction."""
    bug = scenario.switch()
    scenario.append(3)
    scenario.append_script(insert("before"), Step("insert_null").only_while(bug), notes=["before"])
    scenario.append(3)
    consumer = scenario.mount()

    scenario.await_stall(consumer, at=3, reason="(?i)null")
    scenario.assert_applied_before(3)

    bug.turn_off()
    scenario.await_all_applied_once()


@pytest.mark.only_on("postgresql")
def test_a_constraint_that_fails_at_commit_fails_its_own_transaction(scenario: Scenario) -> None:
    bug = scenario.switch()
    scenario.database.execute("CREATE TABLE checked_at_commit (id INTEGER UNIQUE DEFERRABLE INITIALLY DEFERRED)")
    scenario.append(5)
    scenario.append_between_inserts(sql("INSERT INTO checked_at_commit VALUES (1), (1)").only_while(bug))
    scenario.append(5)
    consumer = scenario.mount()

    scenario.await_stall(consumer, at=5, reason=DUPLICATE_KEY_ERROR)
    scenario.assert_applied_before(5)
    assert not consumer.events("raised"), "only the commit fails"

    bug.turn_off()
    scenario.await_all_applied_once()


@on_servers
@pytest.mark.parametrize("cut", Cut, ids=lambda cut: cut.name.lower())
@pytest.mark.every_pair
def test_a_connection_is_lost_during_commit(scenario: Scenario, cut: Cut) -> None:
    gate = scenario.switch()
    scenario.append(4)
    scenario.append_between_inserts(wait(gate))
    consumer = scenario.mount()
    consumer.await_event("waiting")

    was_cut = scenario.server.proxy.cut_next_commit(cut)
    gate.turn_off()
    assert was_cut.wait(TIMEOUT)
    scenario.append(2)

    scenario.await_all_applied_once()
    assert consumer.attempts(4) == (2 if cut is Cut.BEFORE_COMMIT else 1)


@on_servers
@pytest.mark.parametrize("swallows", [False, True], ids=["raised", "swallowed"])
def test_a_connection_is_lost_during_apply(scenario: Scenario, swallows: bool) -> None:
    """A framework that reconnects by itself must not write the rest outside of the transaction."""
    gate, query = scenario.switch(), sql("SELECT 1")
    scenario.append(4)
    scenario.append_between_inserts(wait(gate), query.swallowed() if swallows else query)
    consumer = scenario.mount()
    consumer.await_event("waiting")

    assert scenario.server.proxy.drop_connections() > 0
    gate.turn_off()

    scenario.await_all_applied_once()
    assert consumer.events("raised")
    assert consumer.attempts(4) > 1


@on_servers
@pytest.mark.also_with_trials
def test_idle_connections_are_lost_before_a_decision(scenario: Scenario) -> None:
    scenario.append(2)
    consumer = scenario.mount()
    consumer.ask("flush")

    assert scenario.server.proxy.drop_connections() > 0
    assert consumer.decide(scenario.partition) == 2

    scenario.expect_decisions(1)
    scenario.await_all_applied_once()


@pytest.mark.only_on("postgresql")
def test_a_swallowed_error_that_aborts_the_transaction_stops_the_consumer(scenario: Scenario) -> None:
    """PostgreSQL answers the COMMIT of an aborted transaction with a rollback, and without an error."""
    bug = scenario.switch()
    scenario.append(3)
    scenario.append_script(insert("before"), sql(DUPLICATE_KEY).swallowed().only_while(bug), notes=["before"])
    scenario.append(3)
    consumer = scenario.mount()

    scenario.await_stall(consumer, at=3, reason=f"{DUPLICATE_KEY_ERROR}|aborted")
    scenario.assert_applied_before(3)
    assert "duplicate" in consumer.events("raised")[0].lower()

    bug.turn_off()
    scenario.await_all_applied_once()


@pytest.mark.only_on("mysql", "sqlite")
def test_a_swallowed_error_that_undoes_only_its_statement_loses_nothing(scenario: Scenario) -> None:
    bug = scenario.switch()
    scenario.append(3)
    scenario.append_between_inserts(sql(DUPLICATE_KEY).swallowed().only_while(bug))
    scenario.append(3)
    consumer = scenario.mount()

    if scenario.driver.aborts_on_error:
        scenario.await_stall(consumer, at=3, reason=DUPLICATE_KEY_ERROR)
        scenario.assert_applied_before(3)
        bug.turn_off()
    scenario.await_all_applied_once()
    assert consumer.events("raised")


@pytest.mark.only_on("sqlite")
def test_a_swallowed_error_that_rolls_back_the_transaction_leaves_nothing(scenario: Scenario) -> None:
    bug = scenario.switch()
    scenario.append(3)
    scenario.append_between_inserts(sql("INSERT OR ROLLBACK INTO counters VALUES (1, 0)").swallowed().only_while(bug))
    scenario.append(3)
    consumer = scenario.mount()

    if scenario.driver.aborts_on_error:
        scenario.await_stall(consumer, at=3, reason=DUPLICATE_KEY_ERROR)
        scenario.assert_applied_before(3)
        bug.turn_off()
    else:
        # The application has executed statements after the rollback, so an operator must check the rows.
        scenario.await_stop(consumer)
        assert scenario.rows() == []
        bug.turn_off()
        scenario.set_back(0)
    scenario.await_all_applied_once()
    assert "UNIQUE" in consumer.events("raised")[0]


@pytest.mark.only_on("mysql")
@pytest.mark.parametrize("swallows", [False, True], ids=["raised", "swallowed"])
def test_the_victim_of_a_deadlock_is_applied_again(scenario: Scenario, swallows: bool) -> None:
    """InnoDB rolls back the victim's whole transaction, and then accepts further statements."""
    gate, database = scenario.switch(), scenario.database
    first, second = (sql(f"UPDATE counters SET total = total + 1 WHERE id = {id}") for id in (1, 2))
    scenario.append(3)
    scenario.append_between_inserts(first, wait(gate), second.swallowed() if swallows else second)
    consumer = scenario.mount()
    consumer.await_event("waiting")

    database.execute("BEGIN")
    try:
        # InnoDB chooses the transaction that has changed fewer rows as the victim.
        database.execute("INSERT INTO counters VALUES " + ", ".join(f"({id}, 0)" for id in range(100, 200)))
        database.execute(second.argument)
        gate.turn_off()
        database.execute(first.argument)
    finally:
        database.execute("ROLLBACK")

    scenario.await_all_applied_once()
    assert "Deadlock" in consumer.events("raised")[0]


@on_servers
def test_a_database_becomes_read_only_and_comes_back(scenario: Scenario) -> None:
    scenario.append(3)
    scenario.mount()
    scenario.await_all_applied_once()

    refusals = scenario.server.proxy.watch_replies(scenario.server.read_only_error)
    with scenario.server.read_only():
        scenario.append(3)
        until(lambda: refusals, "the server to refuse a write")
        scenario.assert_applied_before(3)

    scenario.await_all_applied_once()
    # A connection to the standby that is still in a pool would give the next scenario stale snapshots.
    scenario.server.proxy.drop_connections()
