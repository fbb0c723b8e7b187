"""Scenarios in which an instance or a connection stops without an error, or is only slow."""

import re

import pytest
from harness.scenario import Scenario
from harness.steps import Step, insert, sql, wait
from harness.waiting import until

on_servers = pytest.mark.only_on("postgresql", "mysql")

TAKEOVER_SECONDS = 30
"""Twice the documented bound, since the machine may be busy."""
LONG_STATEMENT_SECONDS = 12
"""Longer than it takes to abandon a silent connection."""
SLOW_APPLY_SECONDS = 7
"""Longer than a batch may be idle at first."""


@on_servers
@pytest.mark.also_with_trials
def test_another_instance_takes_over_from_a_frozen_one(scenario: Scenario) -> None:
    gate, sibling = scenario.switch(), scenario.sibling()
    scenario.deployment.instance(1)
    scenario.append(2)
    scenario.append_between_inserts(wait(gate))
    applier = scenario.mount(0, [sibling])
    applier.await_event("waiting")

    with applier.frozen():
        gate.turn_off()
        scenario.mount(1, [sibling])
        sibling.append(3)
        until(lambda: scenario.stored("next_id") == 3, "the takeover", TAKEOVER_SECONDS)
        sibling.await_all_applied_once()

    # The thawed instance must not commit the rest of its batch, and must be able to apply again.
    scenario.deployment.instance(1).ask("unmount")
    scenario.append(2)
    applier.ask("flush")
    scenario.await_all_applied_once()


@on_servers
@pytest.mark.also_with_trials
def test_locked_partitions_are_reported_and_hold_up_no_other(scenario: Scenario) -> None:
    """The harness holds the locks without a timeout, for as many partitions as a client has callback threads."""
    locked = [scenario.sibling() for _ in range(4)]
    for partition in (scenario, *locked):
        partition.append(1)
        partition.mount().ask("flush")
    consumer = scenario.mount(0, locked)
    consumer.ask("flush")

    scenario.database.execute("BEGIN")
    try:
        for partition in locked:
            scenario.database.execute(
                f"SELECT 1 FROM waltz_marks WHERE partition_id = {partition.partition} FOR UPDATE"
            )
            partition.append(1)
        until(lambda: consumer.ask("stall", locked[0].partition), "a stall")
        assert consumer.decide(scenario.partition) == 1
        until(lambda: scenario.stored("next_id") == 2, "the free partition to be applied")
    finally:
        scenario.database.execute("ROLLBACK")

    scenario.expect_decisions(1)
    for partition in (scenario, *locked):
        partition.await_all_applied_once()


@pytest.mark.only_on("sqlite")
def test_the_stall_behind_a_frozen_instance_is_reported(scenario: Scenario) -> None:
    gate = scenario.switch()
    instances = scenario.mount(0), scenario.mount(1)
    scenario.append(1)
    for consumer in instances:
        consumer.ask("flush")
    scenario.append_between_inserts(wait(gate))
    until(lambda: any(consumer.arrivals(gate) for consumer in instances), "an instance to begin")
    observer, applier = sorted(instances, key=lambda consumer: consumer.arrivals(gate))

    with applier.frozen():
        gate.turn_off()
        scenario.await_stall(observer, at=1, reason="(?i)lock|busy")

    scenario.await_all_applied_once()
    until(lambda: not observer.ask("stall", scenario.partition), "the stall to end")


@on_servers
@pytest.mark.parametrize("moment", ["statement", pytest.param("commit", marks=pytest.mark.long)])
def test_a_connection_falls_silent_in_a_batch(scenario: Scenario, moment: str) -> None:
    gate, notes = scenario.switch(), ["after"] if moment == "statement" else []
    scenario.append(2)
    scenario.append_script(wait(gate), *map(insert, notes), notes=notes)
    consumer = scenario.mount()
    consumer.await_event("waiting")

    with scenario.server.proxy.silence():
        gate.turn_off()
        scenario.await_all_applied_once()
    assert consumer.attempts(2) > 1


@on_servers
@pytest.mark.long
def test_a_connection_falls_silent_after_the_first_message_of_a_statement(scenario: Scenario) -> None:
    """`asyncpg` prepares a statement without a `Sync`. PostgreSQL then waits for it without the idle timeout."""
    query = "SELECT 'never prepared before'"
    scenario.mount().ask("flush")

    with scenario.server.proxy.silence_after(query):
        scenario.append_between_inserts(sql(query))
        scenario.await_all_applied_once()


@on_servers
@pytest.mark.long
def test_idle_connections_fall_silent(scenario: Scenario) -> None:
    scenario.append(2)
    scenario.mount().ask("flush")

    with scenario.server.proxy.silence():
        scenario.append(2)
        scenario.await_all_applied_once()


@on_servers
@pytest.mark.long
@pytest.mark.also_with_trials
def test_a_connection_falls_silent_in_a_decision(scenario: Scenario) -> None:
    gate = scenario.switch()
    scenario.append(2)
    consumer = scenario.mount()
    consumer.ask("flush")
    consumer.begin_decision(scenario.partition, gate)
    consumer.await_event("waiting")

    with scenario.server.proxy.silence():
        gate.turn_off()
        if scenario.deployment.options.has_trials:
            # The time limit of a tried decision ends before a silent connection is detected.
            assert re.match("failed .*the decision was interrupted", consumer.reply())
            consumer.begin_decision(scenario.partition)
        assert consumer.reply() == "2"
        scenario.expect_decisions(1)
        scenario.await_all_applied_once()


@on_servers
def test_long_statements_are_not_interrupted(scenario: Scenario) -> None:
    sibling, query = scenario.sibling(), f"SELECT {scenario.server.sleep_function}({LONG_STATEMENT_SECONDS})"
    consumer = scenario.mount(0, [sibling])
    consumer.ask("flush")

    scenario.append_between_inserts(sql(query))
    consumer.begin_decision(sibling.partition, outcome="decline", query=query)

    assert consumer.reply() == "declined 0"
    scenario.await_all_applied_once()
    assert (consumer.attempts(0), len(consumer.events("waiting"))) == (1, 1), "neither was executed again"


@pytest.mark.parametrize("instances", [1, pytest.param(2, marks=pytest.mark.long)])
def test_a_slow_apply_finishes(scenario: Scenario, instances: int) -> None:
    """Every attempt is slow, so instances that kept taking over from each other would never finish."""
    consumers = [scenario.mount(number) for number in range(instances)]

    scenario.append_between_inserts(Step("sleep", str(SLOW_APPLY_SECONDS)))
    scenario.append(1)

    for consumer in consumers:
        consumer.ask("flush")
    scenario.await_all_applied_once()
