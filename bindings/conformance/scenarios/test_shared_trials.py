"""Scenarios in which calls share a trial, or wait behind one. Each must end as it would have ended alone."""

import re
from dataclasses import dataclass, replace

import pytest
from harness.scenario import Scenario
from harness.steps import Step, comment, sql, wait
from harness.submissions import ANY_NUMBER, NEGATIVE_NUMBER, VALUE, Read, Submission, assert_failed, query, statement
from harness.waiting import until

pytestmark = pytest.mark.with_trials
on_servers = pytest.mark.only_on("postgresql", "mysql")
on_postgres = pytest.mark.only_on("postgresql")

INTERRUPTED = "the decision was interrupted"
CANCEL_SECONDS = 20
"""Ample for a cancellation, and less than MySQL's own timeout for locks."""


def calling(scenario: Scenario, name: object, *steps: Step, reads: tuple[Read, ...] = (ANY_NUMBER,)) -> Submission:
    """The first step shows the number that was read in the log."""
    return Submission(str(name), scenario.partition, reads, [comment(VALUE), *steps])


@dataclass(frozen=True)
class Generator:
    """A way in which a row gets a new `token` each time that `write` is applied."""

    column: str = "VARCHAR(60)"
    write: str = "UPDATE {table} SET version = 1"
    trigger: str = ""
    """On PostgreSQL the body of the trigger's function, and otherwise the trigger's definition."""


INSERT = "INSERT INTO {table} (version) VALUES (1)"


def assigning(expression: str) -> Generator:
    return Generator(write=f"UPDATE {{table}} SET version = 1, token = {expression}")


GENERATORS = {
    "postgresql": {
        "random_default": Generator("UUID DEFAULT gen_random_uuid()", INSERT),
        "clock_default": Generator("TIMESTAMP DEFAULT now()", INSERT),
        "random_function": assigning("random()"),
        "clock_function": assigning("CURRENT_TIMESTAMP"),
        "trigger": Generator(trigger="BEGIN NEW.token = clock_timestamp(); RETURN NEW; END"),
    },
    "mysql": {
        "random_default": Generator("VARCHAR(60) DEFAULT (UUID())", INSERT),
        "clock_default": Generator("DATETIME(6) DEFAULT NOW(6) ON UPDATE CURRENT_TIMESTAMP(6)"),
        "random_function": assigning("RAND()"),
        "clock_function": assigning("NOW(6)"),
        "trigger": Generator(trigger="BEFORE UPDATE ON {table} FOR EACH ROW SET NEW.token = UUID()"),
    },
    "sqlite": {
        "random_default": Generator("INTEGER DEFAULT (random())", INSERT),
        "clock_default": Generator("REAL DEFAULT (julianday('now') * 86400000)", INSERT),
        "random_function": assigning("random()"),
        "clock_function": assigning("julianday('now') * 86400000"),
        "trigger": Generator(
            trigger="AFTER UPDATE OF version ON {table} BEGIN UPDATE {table} SET token = random(); END"
        ),
    },
}
TOKEN_AS_NUMBER = {
    "postgresql": "ABS(CAST(hashtext(CAST(token AS TEXT)) AS BIGINT)) + 1",
    "mysql": "CAST(CRC32(token) AS SIGNED) + 1",
    "sqlite": "ABS(CAST(token + 0 AS INTEGER)) + 1",
}


def prepare_token(scenario: Scenario, kind: str) -> tuple[Submission, str]:
    """Returns a call whose `apply` generates a token, and a query for a positive number that stands for the token."""
    dialect = scenario.database.dialect
    generator = GENERATORS[dialect][kind]
    table = scenario.create_table("tokens", f"version INTEGER, token {generator.column}", "0, NULL")
    if generator.trigger and dialect == "postgresql":
        scenario.create("FUNCTION", "stamp()", f"RETURNS trigger LANGUAGE plpgsql AS '{generator.trigger}'")
        scenario.database.execute(
            f"CREATE TRIGGER stamp BEFORE UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION stamp()"
        )
    elif generator.trigger:
        scenario.create("TRIGGER", "stamp", generator.trigger.format(table=table))
    write = calling(scenario, "write", sql(generator.write.format(table=table)))
    return write, f"SELECT {TOKEN_AS_NUMBER[dialect]} FROM {table} WHERE version = 1"


@pytest.mark.parametrize("kind", GENERATORS["postgresql"])
def test_no_event_names_a_value_that_no_row_has(scenario: Scenario, kind: str) -> None:
    """Another writer overtakes the second call, whose trial is then applied again from the log."""
    write, token = prepare_token(scenario, kind)
    consumer, gate = scenario.mount(), scenario.switch()
    refer = calling(scenario, "refer", wait(gate), reads=(query(token),))

    scenario.queue(consumer, write, refer)
    until(lambda: consumer.arrivals(gate), "the second call to be applied")
    scenario.deployment.client.append(scenario.partition, str(comment("other")))
    gate.turn_off()

    assert consumer.await_outcomes(refer) == ["2"]
    consumer.ask("flush")
    [(stored,)] = scenario.database.execute(token)
    assert scenario.logged_notes()[2] == (2, str(stored))


def test_no_answer_names_a_value_that_no_row_has(scenario: Scenario) -> None:
    """The last call fails in `apply`, so its trial is rolled back."""
    write, token = prepare_token(scenario, "random_default")
    consumer = scenario.mount()
    answer = calling(scenario, "answer", reads=(query(f"SELECT -({token})"),))
    refused = calling(scenario, "refused", Step("fail"))

    scenario.queue(consumer, write, answer, refused)

    _, answered, _ = consumer.await_outcomes(write, answer, refused)
    consumer.ask("flush")
    [(stored,)] = scenario.database.execute(token)
    assert answered == f"declined -{stored}"


@on_postgres
def test_a_call_whose_apply_fails_only_in_company_succeeds(scenario: Scenario) -> None:
    consumer = scenario.mount()
    steps = sql("CREATE TEMPORARY TABLE scratch (id INTEGER) ON COMMIT DROP"), scenario.open_account()
    calls = [calling(scenario, name, *steps) for name in range(3)]

    scenario.queue(consumer, *calls)

    assert sorted(consumer.await_outcomes(*calls)) == ["0", "1", "2"]
    consumer.ask("flush")
    assert scenario.balance() == 3


@on_postgres
def test_a_call_whose_query_fails_only_in_company_succeeds(scenario: Scenario) -> None:
    """Each decision leaves a cursor of the same name open, which ends with the database transaction."""
    consumer = scenario.mount()
    reads = statement(f"DECLARE unclosed CURSOR FOR {ANY_NUMBER.argument}"), query("FETCH unclosed")
    calls = [calling(scenario, name, reads=reads) for name in range(3)]

    scenario.queue(consumer, *calls)

    assert sorted(consumer.await_outcomes(*calls)) == ["0", "1", "2"]


def test_a_call_whose_query_always_fails_gets_its_error(scenario: Scenario) -> None:
    consumer = scenario.mount()
    before, after = calling(scenario, "before"), calling(scenario, "after")
    wrong = calling(scenario, "wrong", reads=(query("SELECT misspelled FROM counters"),))

    scenario.queue(consumer, before, wrong, after)

    assert consumer.await_outcomes(before, after) == ["0", "1"]
    assert_failed(consumer.await_outcomes(wrong)[0], "misspelled")


def test_a_decision_that_declines_by_raising_runs_once(scenario: Scenario) -> None:
    """A slow trial, as in a cold JVM, takes no further decision. Only then may a refusal need a second run."""
    consumer = scenario.mount()
    for attempt in range(50):
        counter = scenario.switch()
        counter.turn_off()
        before, after = calling(scenario, f"before-{attempt}"), calling(scenario, f"after-{attempt}")
        raising = replace(calling(scenario, f"raising-{attempt}", reads=(ANY_NUMBER, Read("fail"))), gate=counter)

        scenario.queue(consumer, before, raising, after)

        assert consumer.await_outcomes(before, after) == [str(2 * attempt), str(2 * attempt + 1)]
        assert_failed(consumer.await_outcomes(raising)[0], "scripted refusal")
        assert consumer.arrivals(counter) <= 2
        if consumer.arrivals(counter) == 1:
            return
        consumer.ask("flush")
    pytest.fail("the refusal has run twice each time, although its trial can confirm it")


def create_stock(scenario: Scenario) -> str:
    return scenario.create_table("stock", "id INTEGER PRIMARY KEY, sold INTEGER", "1, 0", "2, 0")


def selling(scenario: Scenario, stock: str, id: int) -> Submission:
    return calling(scenario, f"row-{id}", sql(f"UPDATE {stock} SET sold = sold + 1 WHERE id = {id}"))


def assert_only_second_row_sold(scenario: Scenario, stock: str) -> None:
    scenario.deployment.instance(0).ask("flush")
    assert len(scenario.logged_notes()) == 1
    assert scenario.database.execute(f"SELECT sold FROM {stock} ORDER BY id") == [(0,), (1,)]


@on_servers
def test_a_tried_apply_ends_when_its_caller_has_gone(scenario: Scenario) -> None:
    stock, consumer = create_stock(scenario), scenario.mount()

    with scenario.server.locking(stock, 1):
        outcome = consumer.call(replace(selling(scenario, stock, 1), timeout=1))
        assert_failed(outcome, "time.?out|timed.?out|deadline")
        until(lambda: not scenario.server.has_wait_for_lock(), "the statement to end", CANCEL_SECONDS)
        assert consumer.call(selling(scenario, stock, 2)) == "0"
        assert not consumer.ask("health")

    assert_only_second_row_sold(scenario, stock)


@on_servers
@pytest.mark.parametrize("timeout", [None, pytest.param(6, marks=pytest.mark.long)], ids=["alone", "beside_a_timeout"])
def test_a_tried_apply_that_waits_for_a_row_fails_alone(scenario: Scenario, timeout: int | None) -> None:
    """The limit is 4 s, or half the timeout of the call that waits behind it."""
    stock, consumer = create_stock(scenario), scenario.mount()
    blocked, other = selling(scenario, stock, 1), replace(selling(scenario, stock, 2), timeout=timeout)

    with scenario.server.locking(stock, 1):
        consumer.submit(blocked)
        until(scenario.server.has_wait_for_lock, "`apply` to wait for the row")
        assert consumer.call(other) == "0"
        [outcome] = consumer.await_outcomes(blocked)
        assert_failed(outcome, INTERRUPTED)
        until(lambda: not scenario.server.has_wait_for_lock(), "the statement to end", CANCEL_SECONDS)

    assert_only_second_row_sold(scenario, stock)
    if timeout:
        assert re.search(rf"{INTERRUPTED} after 3\d\d\d ms", outcome), outcome


@pytest.mark.long
def test_a_tried_apply_with_a_slow_statement_fails_alone(scenario: Scenario) -> None:
    if scenario.database.dialect == "sqlite":
        numbers = "numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 2000000000)"
        endless = f"WITH RECURSIVE {numbers} SELECT COUNT(*) FROM numbers"
    else:
        endless = f"SELECT {scenario.server.sleep_function}(90)"
    stock, consumer = create_stock(scenario), scenario.mount()
    slow = calling(scenario, "slow", sql(f"UPDATE {stock} SET sold = 9"), sql(endless))

    consumer.submit(slow)
    consumer.await_event("applying")

    assert consumer.call(selling(scenario, stock, 2)) == "0"
    assert_failed(consumer.await_outcomes(slow)[0], INTERRUPTED)
    assert_only_second_row_sold(scenario, stock)


@on_servers
@pytest.mark.long
def test_a_tried_apply_that_hangs_in_its_code_holds_up_no_other_partition(scenario: Scenario) -> None:
    """Waltz can't end the application's code, but it can end its database transaction."""
    stock, gate, other = create_stock(scenario), scenario.switch(), scenario.sibling()
    consumer = scenario.mount(0, [other])
    hanging = calling(scenario, "hanging", sql(f"UPDATE {stock} SET sold = 9"), wait(gate))

    consumer.submit(hanging)
    until(lambda: consumer.arrivals(gate), "`apply` to hang")

    assert consumer.decide(other.partition) == 0
    assert_failed(consumer.await_outcomes(hanging)[0], INTERRUPTED)
    gate.turn_off()
    assert consumer.call(selling(scenario, stock, 2)) == "0"
    assert_only_second_row_sold(scenario, stock)


@on_servers
@pytest.mark.long
def test_a_slow_transaction_of_the_log_has_no_time_limit(scenario: Scenario) -> None:
    """The transaction arrives while a decision waits, so the next trial begins by applying it."""
    consumer, gate = scenario.mount(), scenario.switch()
    first = replace(calling(scenario, "first", reads=(NEGATIVE_NUMBER,)), gate=gate)
    second = calling(scenario, "second")
    consumer.submit(first)
    until(lambda: consumer.arrivals(gate), "the first decision to begin")
    scenario.append_between_inserts(sql(f"SELECT {scenario.server.sleep_function}(5)"))
    consumer.submit(second)
    consumer.await_pending(2)

    gate.turn_off()

    assert consumer.await_outcomes(second) == ["1"]
    consumer.ask("flush")
    scenario.assert_applied_before(2)
