"""Whatever a decision can read without trials, in whichever way its driver offers, it can read with them."""

import pytest
from harness.scenario import Scenario
from harness.servers import IS_MARIADB
from harness.steps import comment
from harness.submissions import ANY_NUMBER, VALUE, Read, Submission, assert_failed, query, statement


def postgres_reads(scenario: Scenario, balance: str) -> dict[str, list[Read]]:
    scenario.create("FUNCTION", "read_balance()", f"RETURNS BIGINT LANGUAGE sql AS '{balance}'")
    scenario.create("PROCEDURE", "put_balance(INOUT balance BIGINT)", f"LANGUAGE sql AS '{balance}'")
    block = f"BEGIN PERFORM set_config('bank.balance', CAST(({balance}) AS TEXT), true); END"
    return {
        "copy": [Read("copy", f"COPY ({balance}) TO STDOUT")],
        "call": [Read("call", "read_balance")],
        "procedure": [query("CALL put_balance(NULL)")],
        "do": [statement(f"DO $$ {block} $$"), query("SELECT CAST(current_setting('bank.balance') AS BIGINT)")],
        "declare": [statement(f"DECLARE own CURSOR FOR {balance}"), query("FETCH own"), statement("CLOSE own")],
        "lock": [statement("LOCK TABLE counters IN ACCESS SHARE MODE"), query(balance)],
    }


def mysql_reads(scenario: Scenario, balance: str) -> dict[str, list[Read]]:
    # JDBC's consumer calls the function, and Django's calls the procedure.
    scenario.create("FUNCTION", "read_balance()", f"RETURNS BIGINT READS SQL DATA RETURN ({balance})")
    scenario.create("PROCEDURE", "read_balance()", balance)
    reads = {
        "call": [Read("call", "read_balance")],
        "do": [statement(f"DO @balance := ({balance})"), query("SELECT CAST(@balance AS SIGNED)")],
        "checksum": [statement("CHECKSUM TABLE counters"), query(balance)],
    }
    # Unlike MariaDB, MySQL can't prepare this statement.
    if IS_MARIADB or not scenario.driver.prepares_strings:
        reads["diagnostics"] = [statement("GET DIAGNOSTICS @warnings = NUMBER"), query(balance)]
    if IS_MARIADB:
        reads["analyze"] = [statement(f"ANALYZE {balance}"), query(balance)]
    return reads


def sqlite_reads(_: Scenario, balance: str) -> dict[str, list[Read]]:
    return {"pragma": [statement("PRAGMA table_info(counters)"), query(balance)]}


@pytest.mark.every_pair
@pytest.mark.parametrize(
    "scenario",
    [pytest.param("plain", marks=pytest.mark.long), pytest.param("trials", marks=pytest.mark.with_trials)],
    indirect=True,
)
def test_a_decision_reads_in_every_way_that_its_driver_offers(scenario: Scenario) -> None:
    """Each call deposits 1, so it must have read its own id."""
    deposit, consumer = scenario.open_account(), scenario.mount()
    balance = f"SELECT COUNT(*) * MAX(balance) FROM accounts WHERE partition_id = {scenario.partition}"
    of_dialect = {"postgresql": postgres_reads, "mysql": mysql_reads, "sqlite": sqlite_reads}[scenario.database.dialect]
    ways = {
        "cursor": [Read("cursor", balance)],
        "union": [query(f"WITH own (total) AS ({balance}) SELECT total FROM own UNION SELECT total FROM own")],
        "explain": [statement(f"EXPLAIN {balance}"), query(balance)],
        "savepoint": [statement("SAVEPOINT own"), query(balance), statement("ROLLBACK TO SAVEPOINT own")],
        **of_dialect(scenario, balance),
    }
    calls = [
        Submission(name, scenario.partition, reads, [comment(VALUE), deposit], has_lock=True)
        for name, reads in ways.items()
        if reads[0].verb in ("query", "sql", *scenario.driver.reads)
    ]

    consumer.submit(*calls)

    consumer.await_outcomes(*calls)
    assert not {name: outcome for name, outcome in consumer.outcomes().items() if not outcome.isdigit()}
    assert scenario.logged_notes() == [(id, str(id)) for id in range(len(calls))]


@pytest.mark.with_trials
@pytest.mark.only_on("mysql")
@pytest.mark.only_with("calls_procedures")
def test_a_tried_decision_cannot_call_a_procedure(scenario: Scenario) -> None:
    """It could commit the trial, which would stop the partition. In a snapshot, there is nothing for it to commit."""
    scenario.create("PROCEDURE", "read_and_commit()", "BEGIN START TRANSACTION; SELECT -1; COMMIT; END")
    deposit, consumer = scenario.open_account(), scenario.mount()
    before, after = (Submission(name, scenario.partition, [ANY_NUMBER], [deposit]) for name in ("before", "after"))
    committing = Submission("committing", scenario.partition, [query("{call read_and_commit()}")], [])

    scenario.queue(consumer, before, committing, after)

    assert consumer.await_outcomes(before, after) == ["0", "1"]
    assert_failed(consumer.await_outcomes(committing)[0], "is refused")
    consumer.ask("flush")
    assert (scenario.stored("next_id"), scenario.balance()) == (2, 2)
