"""Scenarios in which a standby is promoted that lacks the last commits, and nothing is appended afterwards."""

import pytest
from harness.consumer import Consumer
from harness.scenario import Scenario

pytestmark = pytest.mark.only_on("postgresql", "mysql")


def lose_five_of_six_transactions(scenario: Scenario) -> Consumer:
    scenario.append(1)
    consumer = scenario.mount()
    consumer.ask("flush")
    with scenario.server.losing_commits():
        scenario.append(5)
        consumer.ask("flush")
        scenario.assert_applied_before(6)
    return consumer


def test_a_flush_after_a_promotion_waits_for_the_lost_transactions(scenario: Scenario) -> None:
    consumer = lose_five_of_six_transactions(scenario)

    consumer.ask("flush")

    scenario.assert_applied_before(6)
    assert consumer.attempts(5) > 1


def test_a_quiet_partition_catches_up_by_itself_after_a_promotion(scenario: Scenario) -> None:
    consumer = lose_five_of_six_transactions(scenario)

    scenario.await_all_applied_once()
    assert consumer.attempts(5) > 1
