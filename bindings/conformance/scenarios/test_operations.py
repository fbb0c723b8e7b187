"""A day of database operations, under load. Afterwards the rows equal the log, and the log has no wrong decision."""

import time

import pytest
from harness.consumer import Consumer
from harness.load import Load
from harness.migrations import MIGRATIONS
from harness.scenario import Scenario
from harness.steps import Switch, wait
from harness.waiting import IS_LONG, until

MIGRATION_SECONDS = 0.4
"""How long a migration is held open, so that batches and decisions queue behind it."""


def migrate(scenario: Scenario, load: Load) -> None:
    for migration in MIGRATIONS[scenario.database.dialect].values():
        if migration.is_atomic:
            for table in ("accounts", "applied"):
                with migration.held(scenario.database, table):
                    # The background deposits may have reached their limit.
                    load.deposit(load.busy)
                    if scenario.database.dialect != "sqlite":
                        until(scenario.server.has_wait_for_table, "a statement to wait for the migration")
                    time.sleep(MIGRATION_SECONDS)
            load.await_progress()


def promote(scenario: Scenario, load: Load) -> None:
    with load.outage(), scenario.server.losing_commits():
        load.await_applied(load.quiet, load.deposit(load.quiet))
        load.await_progress()


def pause_a_batch(load: Load, gate: Switch) -> tuple[Consumer, int]:
    """Returns the instance that waits at the gate, and the id of the transaction that it is applying."""
    id = load.deposit(load.busy, wait(gate))
    until(lambda: any(instance.arrivals(gate) for instance in load.instances), "an instance to begin the batch")
    return next(instance for instance in load.instances if instance.arrivals(gate)), id


def freeze(scenario: Scenario, load: Load) -> None:
    gate = scenario.switch()
    applier, id = pause_a_batch(load, gate)
    with load.outage(), applier.frozen():
        gate.turn_off()
        if scenario.database.dialect == "sqlite":
            # Nobody can take over. This outlasts the drivers' busy timeouts of up to 5 s.
            time.sleep(6)
        else:
            load.await_applied(load.busy, id)


def silence(scenario: Scenario, load: Load) -> None:
    gate = scenario.switch()
    pause_a_batch(load, gate)
    with load.outage(), scenario.server.proxy.silence():
        gate.turn_off()
        load.await_progress()


@pytest.mark.also_with_trials
def test_a_day_of_database_operations(scenario: Scenario) -> None:
    load, dialect = Load(scenario), scenario.database.dialect
    with load.running():
        for operation in (migrate, freeze) if dialect == "sqlite" else (migrate, promote, freeze, silence):
            operation(scenario, load)
    if dialect == "postgresql":
        with scenario.deployment.behind_pgbouncer(scenario.driver.pgbouncer_mode), load.running():
            for operation in (migrate, freeze, silence) if IS_LONG else (migrate,):
                operation(scenario, load)


@pytest.mark.only_on("postgresql")
@pytest.mark.only_with("needs_session")
def test_a_driver_that_needs_its_session_refuses_transaction_pooling(scenario: Scenario) -> None:
    with scenario.deployment.behind_pgbouncer("transaction"):
        with pytest.raises(AssertionError, match=r"(?s)the consumer has exited.*transaction mode"):
            scenario.mount()
        scenario.deployment.kill_instances()
