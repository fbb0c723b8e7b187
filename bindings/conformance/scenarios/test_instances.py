"""Scenarios with decisions, and with two instances that share a database."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.consumer import Consumer
from harness.scenario import Scenario
from harness.steps import wait
from harness.waiting import until


@pytest.mark.every_pair
def test_a_decision_reads_the_state_of_its_mark(scenario: Scenario) -> None:
    gate = scenario.switch()
    scenario.append(3)
    consumer = scenario.mount()
    consumer.ask("flush")
    consumer.begin_decision(scenario.partition, gate)
    consumer.await_event("waiting")

    scenario.append(1)
    scenario.await_all_applied_once()
    gate.turn_off()

    assert consumer.reply() == "4"
    assert consumer.events("counted") == ["3", "4"], "the first snapshot is older than the row, and conflicts"
    scenario.expect_decisions(1)
    scenario.await_all_applied_once()


def test_an_instance_skips_what_another_one_is_applying(scenario: Scenario) -> None:
    gate = scenario.switch()
    scenario.warm_up(1)
    one, other = scenario.mount(0), scenario.mount(1)
    for consumer in (one, other):
        consumer.ask("flush")

    scenario.append_between_inserts(wait(gate))
    scenario.append(20)
    until(lambda: one.events("waiting") or other.events("waiting"), "an instance to begin")
    scenario.assert_applied_before(0)
    gate.turn_off()

    for consumer in (one, other):
        consumer.ask("flush")
    scenario.await_all_applied_once()
    assert one.attempts(0) + other.attempts(0) == 1


def test_an_observer_takes_over_from_an_instance_that_is_gone(scenario: Scenario) -> None:
    gate = scenario.switch()
    scenario.append_between_inserts(wait(gate))
    # Starting a process can take longer than a batch may be idle.
    scenario.deployment.instance(1)
    applier = scenario.mount(0)
    applier.await_event("waiting")
    observer = scenario.mount(1)
    gate.turn_off()
    for consumer in (applier, observer):
        consumer.ask("flush")
    applier.ask("unmount")

    scenario.append(3)
    observer.ask("flush")
    scenario.await_all_applied_once()
    assert observer.events("applying") == ["1", "2", "3"]


def test_two_instances_decide_and_apply_concurrently(scenario: Scenario) -> None:
    gate, count = scenario.switch(), 10
    instances = scenario.mount(0), scenario.mount(1)

    # Both read the same state, so one of the first two decisions must conflict.
    for consumer in instances:
        consumer.begin_decision(scenario.partition, gate)
        consumer.await_event("waiting")
    gate.turn_off()
    assert sorted(consumer.reply() for consumer in instances) == ["0", "1"]
    assert sorted(consumer.events("counted") for consumer in instances) == [["0"], ["0", "1"]]

    def decide(consumer: Consumer) -> list[int]:
        return [consumer.decide(scenario.partition) for _ in range(count)]

    with ThreadPoolExecutor() as threads:
        ids = [id for decided in threads.map(decide, instances) for id in decided]
    assert sorted(ids) == list(range(2, 2 + 2 * count))
    scenario.expect_decisions(2 + 2 * count)
    scenario.await_all_applied_once()
