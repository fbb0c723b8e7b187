"""Scenarios in which partitions share rows. With trials, the rows must still be those of some serial order."""

import time
from collections.abc import Callable
from dataclasses import dataclass, replace

import pytest
from harness.consumer import Consumer
from harness.deployment import Options
from harness.scenario import Scenario
from harness.steps import Step, comment, sql, wait
from harness.submissions import ANY_NUMBER, Submission
from harness.waiting import allow_time_for, until

pytestmark = pytest.mark.with_trials
on_servers = pytest.mark.only_on("postgresql", "mysql")

RACE_SECONDS = 0.5
"""How long the second writer gets to overtake the first, if the database does not show that it waits."""
STUCK_SECONDS = 1.5
"""Longer than a trial waits for a batch of another partition."""
APPEND_SECONDS = 0.5
"""How long a trial keeps its turn while it waits for the log."""
MOUNT_TIMEOUT = 2
REPORT_SECONDS = 20
"""Less than MySQL's own timeout for locks, whose error would be reported too."""


@dataclass(frozen=True)
class Program:
    """What two partitions apply, and a query that returns 1 after either order of the two."""

    first: list[Step]
    second: list[Step]
    check: str


def get_or_create(scenario: Scenario, constraint: str = "") -> Program:
    days = scenario.create_table("days", f"day INTEGER {constraint}")
    step = sql(f"INSERT INTO {days} SELECT 7 FROM (SELECT COUNT(*) AS found FROM {days}) AS old WHERE found = 0")
    return Program([step], [step], f"SELECT COUNT(*) FROM {days}")


def get_or_create_unique(scenario: Scenario) -> Program:
    return get_or_create(scenario, "UNIQUE")


def copy_and_rename(scenario: Scenario) -> Program:
    """An order copies the name of its product, and a rename updates the copies."""
    products = scenario.create_table("products", "name VARCHAR(10)", "'old'")
    orders = scenario.create_table("orders", "name VARCHAR(10)")
    order = [sql(f"INSERT INTO {orders} SELECT name FROM {products}")]
    rename = [sql(f"UPDATE {table} SET name = 'new'") for table in (products, orders)]
    return Program(order, rename, f"SELECT COUNT(*) FROM {orders} WHERE name = 'new'")


def appending(scenario: Scenario, name: object, *steps: Step) -> Submission:
    return Submission(str(name), scenario.partition, [ANY_NUMBER], steps)


class Writer:
    """Applies one transaction of a partition: in a `trial`, in a `batch`, or in a batch of an instance `no_trials`."""

    def __init__(self, scenario: Scenario, kind: str, consumer: Consumer) -> None:
        self._scenario, self._kind, self.consumer = scenario, kind, consumer
        self._call: Submission | None = None

    def start(self, *steps: Step) -> None:
        if self._kind == "trial":
            self._call = appending(self._scenario, self._scenario.partition, *steps)
            self.consumer.submit(self._call)
        else:
            self._scenario.append_script(*steps, notes=[])

    def has_committed(self) -> bool:
        return self._scenario.stored("next_id") == 1

    def await_success(self) -> None:
        if self._call:
            assert self.consumer.await_outcomes(self._call) == ["0"]
        until(self.has_committed, "the transaction to be applied")


def mount_writers(scenario: Scenario, kinds: tuple[str, str]) -> list[Writer]:
    scenario.deployment.own_options[1] = Options(has_trials=False)
    partitions = scenario, scenario.sibling()
    numbers = [1 if kind == "no_trials" else 0 for kind in kinds]
    for number in set(numbers):
        first, *others = (partition for partition, its in zip(partitions, numbers, strict=True) if its == number)
        first.mount(number, others).ask("flush")
    consumers = map(scenario.deployment.instance, numbers)
    return list(map(Writer, partitions, kinds, consumers, strict=True))


def race(scenario: Scenario, program: Program, kinds: tuple[str, str], *, is_first_stuck: bool = False) -> None:
    """The second writer begins while the first has written, but has not committed."""
    gate = scenario.switch()
    first, second = mount_writers(scenario, kinds)

    def has_second_ended_or_blocked() -> bool:
        return second.has_committed() or (scenario.database.dialect != "sqlite" and scenario.server.has_wait_for_lock())

    first.start(*program.first, wait(gate))
    until(lambda: first.consumer.arrivals(gate), "the first writer to write")
    second.start(*program.second)
    if is_first_stuck:
        allow_time_for(second.has_committed, STUCK_SECONDS)
    else:
        allow_time_for(has_second_ended_or_blocked, RACE_SECONDS)
    gate.turn_off()

    first.await_success()
    second.await_success()
    assert scenario.database.execute(program.check) == [(1,)]


@pytest.mark.parametrize("program", [get_or_create, get_or_create_unique, copy_and_rename])
def test_trials_of_two_partitions_are_serial(scenario: Scenario, program: Callable[[Scenario], Program]) -> None:
    race(scenario, program(scenario), ("trial", "trial"))


each_program = pytest.mark.parametrize(
    "program",
    [get_or_create, *(pytest.param(one, marks=pytest.mark.long) for one in (get_or_create_unique, copy_and_rename))],
)


@on_servers
@each_program
@pytest.mark.parametrize(
    "kinds",
    [("trial", "batch"), ("batch", "trial"), ("batch", "batch"), ("trial", "no_trials"), ("no_trials", "trial")],
    ids="_then_".join,
)
def test_trials_and_batches_are_serial(
    scenario: Scenario, program: Callable[[Scenario], Program], kinds: tuple[str, str]
) -> None:
    race(scenario, program(scenario), kinds)


@pytest.mark.only_on("postgresql")
@each_program
@pytest.mark.parametrize("first", ["batch", pytest.param("no_trials", marks=pytest.mark.long)])
def test_a_trial_that_passes_a_stuck_batch_is_serial(
    scenario: Scenario, program: Callable[[Scenario], Program], first: str
) -> None:
    race(scenario, program(scenario), (first, "trial"), is_first_stuck=True)


@pytest.mark.only_on("postgresql")
def test_an_overtaken_trial_is_applied_again_within_its_turn(scenario: Scenario) -> None:
    """Otherwise it would copy the new name, although later decisions of its trial may have seen the old one."""
    products = scenario.create_table("products", "name VARCHAR(10)", "'old'")
    orders, gate = scenario.create_table("orders", "name VARCHAR(10)"), scenario.switch()
    order, rename = mount_writers(scenario, ("trial", "trial"))
    order.start(wait(gate), sql(f"INSERT INTO {orders} SELECT name FROM {products}"))
    until(lambda: order.consumer.arrivals(gate), "the order to be tried")
    scenario.deployment.client.append(scenario.partition, str(comment("other")))
    rename.start(sql(f"UPDATE {products} SET name = 'new'"))
    allow_time_for(lambda: rename.has_committed() or scenario.server.has_wait_for_lock(), RACE_SECONDS)

    opened = time.monotonic()
    gate.turn_off()
    until(lambda: order.consumer.arrivals(gate) > 1, "the order to be applied again")
    may_have_lost_turn = time.monotonic() - opened > APPEND_SECONDS

    rename.await_success()
    until(lambda: scenario.stored("next_id") == 2, "the order to be committed")
    names = scenario.database.execute(f"SELECT name FROM {orders}")
    assert names == [("old",)] or (may_have_lost_turn and names == [("new",)])


def assert_decides(scenario: Scenario, consumer: Consumer) -> None:
    """Makes several calls, because the other partition tries again between them."""
    for id in range(3):
        assert consumer.decide(scenario.partition) == id


def test_a_partition_whose_apply_keeps_failing_holds_up_no_trial(scenario: Scenario) -> None:
    bug, failing = scenario.switch(), scenario.sibling()
    failing.append_between_inserts(Step("fail").only_while(bug))
    consumer = scenario.mount(0, [failing])
    failing.await_stall(consumer, at=0, reason="scripted failure")

    assert_decides(scenario, consumer)

    bug.turn_off()
    failing.await_all_applied_once()


@on_servers
@pytest.mark.parametrize("has_trials", [False, True], ids=["no_trials", "trials"])
def test_a_batch_that_waits_for_a_row_is_reported_and_holds_up_no_trial(scenario: Scenario, has_trials: bool) -> None:
    scenario.deployment.own_options[1] = Options(has_trials, mount_timeout=MOUNT_TIMEOUT)
    blocked, stock = scenario.sibling(), scenario.create_table("stock", "id INTEGER PRIMARY KEY, sold INTEGER", "1, 0")
    decider, applier = scenario.mount(0), blocked.mount(1)
    until(lambda: not applier.ask("health"), "the partition to be mounted")

    with scenario.server.locking(stock, 1):
        blocked.append_between_inserts(sql(f"UPDATE {stock} SET sold = sold + 1 WHERE id = 1"))
        until(scenario.server.has_wait_for_lock, "the batch to wait for the row")
        assert_decides(scenario, decider)
        stalled = f"partition p{blocked.partition} is stalled"
        until(lambda: stalled in applier.ask("health"), "the report of the stall", REPORT_SECONDS)

    blocked.await_all_applied_once()
    assert scenario.database.execute(f"SELECT sold FROM {stock}") == [(1,)]
    until(lambda: not applier.ask("health"), "the instance to become healthy")


@on_servers
@pytest.mark.long
def test_a_trial_whose_log_does_not_answer_holds_up_no_other(scenario: Scenario) -> None:
    """All partitions are on the frozen node, so the other decision runs, but its answer has to wait for the node."""
    silent = scenario.sibling()
    consumer, call = scenario.mount(0, [silent]), appending(silent, "silent", sql("SELECT 1"))
    consumer.ask("flush")

    with scenario.deployment.node.frozen():
        consumer.submit(call)
        consumer.await_event("applying")
        consumer.begin_decision(scenario.partition, outcome="decline")
        consumer.await_event("counted")

    assert consumer.reply() == "declined 0"
    assert consumer.await_outcomes(call) == ["0"]


@pytest.mark.only_on("postgresql")
def test_trials_of_independent_partitions_run_in_parallel(scenario: Scenario) -> None:
    """If they took turns, the second trial would have to wait until the first is interrupted."""
    scenario.deployment.own_options[1] = Options(has_trials=True, has_independent_partitions=True)
    gate, other = scenario.switch(), scenario.sibling()
    other.append(1)
    consumer = scenario.mount(1, [other])
    consumer.ask("flush")
    paused = replace(appending(scenario, "paused", sql("SELECT 1")), gate=gate)
    consumer.submit(paused)
    until(lambda: consumer.arrivals(gate), "the first trial to begin")

    assert consumer.decide(other.partition) == 1

    gate.turn_off()
    assert consumer.await_outcomes(paused) == ["0"]
    assert consumer.arrivals(gate) == 1
