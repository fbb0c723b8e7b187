"""A bank with trials. Each transfer must have been decided on the state that precedes it in the log."""

import contextlib
import time

import pytest
from harness.bank import Bank
from harness.deployment import Options
from harness.scenario import Scenario
from harness.waiting import IS_LONG, TIMEOUT, until

pytestmark = pytest.mark.with_trials

OUTAGE_SECONDS = 3
"""Longer than a trial waits for the log."""


def test_instances_with_and_without_trials_share_a_database(scenario: Scenario) -> None:
    scenario.deployment.own_options[1] = Options(has_trials=False)
    bank = Bank(scenario, instances=2, callers=4, has_locks=True)

    for _ in range(5 if IS_LONG else 1):
        assert not bank.transfer()

    bank.check()


def kill_an_instance(scenario: Scenario, bank: Bank) -> None:
    with bank.transferring() as instance:
        scenario.deployment.kill_instance(instance)


def kill_the_node(scenario: Scenario, bank: Bank) -> None:
    with bank.transferring():
        scenario.deployment.node.kill_and_restart()


def freeze_the_node(scenario: Scenario, bank: Bank) -> None:
    with bank.transferring(), scenario.deployment.node.frozen():
        time.sleep(OUTAGE_SECONDS)


def kill_the_database(scenario: Scenario, bank: Bank) -> None:
    with bank.transferring():
        scenario.server.kill_and_restart()


def promote_a_standby(scenario: Scenario, bank: Bank) -> None:
    with contextlib.ExitStack() as transfers, scenario.server.losing_commits():
        bank.transfer()
        transfers.enter_context(bank.transferring())


@pytest.mark.long
def test_a_bank_with_wrong_locks_keeps_its_invariants_through_kills(scenario: Scenario) -> None:
    bank = Bank(scenario, instances=4, callers=6, has_locks=False)
    faults = [kill_an_instance, kill_the_node, freeze_the_node, kill_an_instance]
    if scenario.database.dialect != "sqlite":
        faults += [kill_the_database, promote_a_standby]

    for fault in faults:
        fault(scenario, bank)
        until(lambda: not bank.transfer(), f"a round of transfers without errors after {fault.__name__}", 5 * TIMEOUT)

    bank.check()
    # The other scenarios need at most two instances.
    for instance in scenario.deployment.running[2:]:
        scenario.deployment.kill_instance(instance)
