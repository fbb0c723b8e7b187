"""Scenarios with trials, in which a decision and its `apply` share a database transaction that precedes the append."""

import re
from dataclasses import replace

import pytest
from harness.consumer import Consumer
from harness.proxy import Cut
from harness.scenario import Scenario
from harness.steps import Step, comment, insert, sql, wait
from harness.submissions import UNREAD_ID, VALUE, Submission, assert_failed, query
from harness.waiting import until

pytestmark = pytest.mark.with_trials
on_servers = pytest.mark.only_on("postgresql", "mysql")

DUPLICATE_KEY_ERROR = "duplicate|unique"
DELETE_ORDERS = "DELETE FROM items", "DELETE FROM orders"


def counting(scenario: Scenario, name: object, *steps: Step, reads_id: bool = False) -> Submission:
    """A decision with a wrong lock that inserts the number of rows that it saw. That number must be its own id.

    Unless `apply` reads the id, the row has an explicit key, because a generated key would end the trial.
    """
    count = query(f"SELECT COUNT(*) FROM applied WHERE partition_id = {scenario.partition}")
    row = f"{VALUE} - 1000 * {scenario.partition}, {scenario.partition}, {UNREAD_ID}, '{VALUE}'"
    note = insert(VALUE) if reads_id else sql(f"INSERT INTO applied VALUES ({row})")
    return Submission(str(name), scenario.partition, [count], [comment(VALUE), note, *steps], reads_id)


def assert_only_committed(scenario: Scenario, consumer: Consumer, submissions: list[Submission]) -> None:
    """The log and the rows have exactly these decisions, and each decision has seen all earlier ones."""
    outcomes, ids = consumer.await_outcomes(*submissions), range(len(submissions))
    assert set(outcomes) == set(map(str, ids))
    assert scenario.logged_notes() == [(id, str(id)) for id in ids]
    consumer.ask("flush")
    assert scenario.rows() == [(submissions[outcomes.index(str(id))].stored_id(id), str(id)) for id in ids]
    assert not consumer.ask("stall", scenario.partition)


def create_orders(scenario: Scenario) -> None:
    """Creates empty tables with a foreign key, which is deferred except in MySQL."""
    deferred = "" if scenario.database.dialect == "mysql" else "DEFERRABLE INITIALLY DEFERRED"
    for statement in (
        "CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY)",
        f"CREATE TABLE IF NOT EXISTS items (parent INTEGER, FOREIGN KEY (parent) REFERENCES orders (id) {deferred})",
        *DELETE_ORDERS,
    ):
        scenario.database.execute(statement)


def place_order(scenario: Scenario, id: int) -> list[Step]:
    """Inserts the item first if possible. That fails if the check of an earlier decision has left the key immediate."""
    order, item = sql(f"INSERT INTO orders VALUES ({id})"), sql(f"INSERT INTO items VALUES ({id})")
    return [order, item] if scenario.database.dialect == "mysql" else [item, order]


def refused_steps(scenario: Scenario) -> list[tuple[Step, str]]:
    """Steps that the tables refuse, each with a pattern for its error."""
    steps = [
        (insert("x" * 41), "too long|CHECK constraint"),
        (sql("INSERT INTO counters VALUES (1, 0)"), DUPLICATE_KEY_ERROR),
        (sql("INSERT INTO items VALUES (-1)"), "foreign key"),
    ]
    return [*steps, (insert("a\0b"), r"0x00|\bNUL\b|zero byte")] if scenario.database.dialect == "postgresql" else steps


@pytest.mark.parametrize("reads_id", [False, pytest.param(True, marks=pytest.mark.long)], ids=["no_ids", "ids"])
def test_a_value_that_the_table_refuses_fails_only_its_request(scenario: Scenario, reads_id: bool) -> None:
    create_orders(scenario)
    consumer, refused = scenario.mount(), refused_steps(scenario)
    requests = [
        counting(scenario, id, *place_order(scenario, id), reads_id=reads_id) for id in range(10 * len(refused))
    ]
    errors = {}
    for id, (step, error) in zip(range(5, len(requests), 10), refused, strict=True):
        requests[id], errors[id] = replace(requests[id], steps=[*requests[id].steps, step]), error

    consumer.submit(*requests)

    outcomes = consumer.await_outcomes(*requests)
    for id, error in errors.items():
        assert_failed(outcomes[id], error)
    accepted = [id for id in range(len(requests)) if id not in errors]

    def assert_rows() -> None:
        assert_only_committed(scenario, consumer, [requests[id] for id in accepted])
        for table in "orders", "items":
            assert scenario.database.execute(f"SELECT * FROM {table} ORDER BY 1") == [(id,) for id in accepted]

    assert_rows()
    scenario.rebuild(*DELETE_ORDERS)
    assert_rows()


@pytest.mark.long
def test_one_of_several_requests_for_a_unique_key_commits(scenario: Scenario) -> None:
    create_orders(scenario)
    consumer = scenario.mount()
    requests = [counting(scenario, name, *place_order(scenario, 1)) for name in range(5)]

    consumer.submit(*requests)

    outcomes = consumer.await_outcomes(*requests)
    assert_only_committed(scenario, consumer, [requests[outcomes.index("0")]])
    outcomes.remove("0")
    for outcome in outcomes:
        assert_failed(outcome, DUPLICATE_KEY_ERROR)


@pytest.mark.parametrize("where", ["code", pytest.param("statement", marks=[pytest.mark.long, on_servers])])
def test_a_slow_decision_fails_alone(scenario: Scenario, where: str) -> None:
    consumer, gate = scenario.mount(), scenario.switch()
    others, slow = [counting(scenario, name) for name in range(4)], replace(counting(scenario, "slow"), gate=gate)
    if where == "statement":
        gate.turn_off()
        # The harness gives up on the other decisions long before this statement ends.
        sleep = query(f"SELECT COUNT(*) FROM (SELECT {scenario.server.sleep_function}(90) AS slept) AS slow")
        slow = replace(slow, reads=[sleep])

    consumer.submit(*others[:2], slow)
    until(lambda: consumer.arrivals(gate), "the slow decision to begin")
    consumer.submit(*others[2:])

    consumer.await_outcomes(*others)
    gate.turn_off()
    assert_failed(consumer.await_outcomes(slow)[0], "the decision was interrupted")
    assert_only_committed(scenario, consumer, others)


@pytest.mark.every_pair
def test_a_decision_cannot_write(scenario: Scenario) -> None:
    consumer, deposit = scenario.mount(), scenario.open_account().argument
    writes = [deposit]
    if scenario.database.dialect == "postgresql":
        writes.append(f"WITH changed AS ({deposit} RETURNING 1) SELECT COUNT(*) FROM changed")
        writes.append(f"DO 'BEGIN {deposit}; END'")
    others = [counting(scenario, name) for name in range(len(writes))]

    for other, write in zip(others, writes, strict=True):
        consumer.submit(other)
        consumer.begin_decision(scenario.partition, query=write)
        assert_failed(consumer.reply(), "read.?only|write")

    assert_only_committed(scenario, consumer, others)
    assert scenario.balance() == 0


@on_servers
def test_a_decision_cannot_write_through_a_function(scenario: Scenario) -> None:
    """The guard can't see this write. PostgreSQL refuses it, and on MySQL the decision's savepoint undoes it."""
    consumer, function = scenario.mount(), "deposit_in_decision"
    body = f"BEGIN {scenario.open_account().argument}; RETURN 0; END"
    is_postgres = scenario.database.dialect == "postgresql"
    definition = f"LANGUAGE plpgsql AS $$ {body} $$" if is_postgres else body
    scenario.create("FUNCTION", f"{function}()", f"RETURNS BIGINT {definition}")

    consumer.begin_decision(scenario.partition, query=f"SELECT {function}()")

    assert re.match("failed .*read-only" if is_postgres else "0$", consumer.reply())
    consumer.ask("flush")
    assert scenario.balance() == 0


@pytest.mark.long
@pytest.mark.parametrize("reads_id", [False, True], ids=["no_ids", "ids"])
def test_rows_follow_the_log_if_another_writer_overtakes_a_trial(scenario: Scenario, reads_id: bool) -> None:
    consumer, gate = scenario.mount(), scenario.switch()
    request = replace(counting(scenario, "overtaken", reads_id=reads_id), steps=[insert("tried"), wait(gate)])
    consumer.submit(request)
    until(lambda: consumer.arrivals(gate), "the trial to apply the record")

    scenario.append(1)
    gate.turn_off()

    assert consumer.await_outcomes(request) == ["1"]
    consumer.ask("flush")
    assert scenario.rows() == [(0, "0"), (request.stored_id(1), "tried")]


@on_servers
@pytest.mark.long
@pytest.mark.parametrize("cut", Cut, ids=lambda cut: cut.name.lower())
def test_a_connection_is_lost_during_the_commit_of_a_trial(scenario: Scenario, cut: Cut) -> None:
    consumer, requests = scenario.mount(), [counting(scenario, name) for name in range(4)]
    happened = scenario.server.proxy.cut_next_commit(cut)

    consumer.submit(*requests)

    assert_only_committed(scenario, consumer, requests)
    assert happened.is_set()


@pytest.mark.long
def test_a_trial_conflicts_with_an_append_that_outlived_its_trial(scenario: Scenario) -> None:
    """The first trial gives the mark up while its append is in flight, so both decisions see the same rows."""
    instances, request = (scenario.mount(0), scenario.mount(1)), counting(scenario, "request")
    for consumer in instances:
        consumer.ask("flush")

    with scenario.deployment.node.frozen():
        for consumer in instances:
            consumer.submit(request)
        for consumer in instances:
            consumer.await_event("applying")

    assert sorted(consumer.await_outcomes(request) for consumer in instances) == [["0"], ["1"]]
    assert scenario.logged_notes() == [(0, "0"), (1, "1")]
