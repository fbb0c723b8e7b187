"""Scenarios in which a migration redirects a statement after Waltz has taken its snapshot. No table is rewritten."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
from harness.redirections import INDIRECT, PRICE, REDIRECTIONS, Redirection
from harness.scenario import Scenario
from harness.steps import Step, Switch, comment, sql, wait
from harness.submissions import ANY_NUMBER, NEGATIVE_NUMBER, VALUE, Read, Submission, query, statement
from harness.waiting import until

USUAL_KINDS = "replaced_column", "repointed_view"
"""A short run has the other kinds only without trials."""
LONG_ONLY = "added_column", "recreated_view"
WARM_UP = 12
"""After this many executions, a driver has prepared a statement, and PostgreSQL has settled on a plan."""

indirect_cases = pytest.mark.parametrize(
    ("kind", "sessions", "scenario"),
    [
        pytest.param(kind, sessions, mode, marks=[pytest.mark.only_on("postgresql"), *marks])
        for kind in INDIRECT
        for sessions, mode, marks in [
            ("cold", "plain", []),
            ("warm", "plain", []),
            ("warm", "trials", [pytest.mark.with_trials, pytest.mark.long]),
        ]
    ],
    indirect=["scenario"],
)


def cases(kinds: Sequence[str], dialects: Sequence[str] = tuple(REDIRECTIONS)) -> pytest.MarkDecorator:
    """Runs a scenario for each kind of migration, with and without trials."""
    parameters = []
    for kind in kinds:
        marks = [pytest.mark.only_on(*(dialect for dialect in dialects if kind in REDIRECTIONS[dialect]))]
        is_long = {"plain": kind in LONG_ONLY, "trials": kind not in USUAL_KINDS}
        for mode, of_mode in ("plain", []), ("trials", [pytest.mark.with_trials]):
            long = [pytest.mark.long] if is_long[mode] else []
            parameters.append(pytest.param(kind, mode, marks=[*marks, *of_mode, *long], id=f"{kind}-{mode}"))
    return pytest.mark.parametrize(("kind", "scenario"), parameters, indirect=["scenario"])


def prepare(scenario: Scenario, kind: str) -> Redirection:
    redirection = REDIRECTIONS[scenario.database.dialect][kind]
    redirection.prepare(scenario)
    # This shows the new tables to the instance. Otherwise their creation alone might repeat the next decision.
    reads = query(redirection.text(scenario, "SELECT COUNT(*) FROM sales_{n}")), NEGATIVE_NUMBER
    assert scenario.mount().call(Submission("first", scenario.partition, reads, [])).startswith("declined")
    return redirection


def prepare_sessions(scenario: Scenario, kind: str, sessions: str) -> Redirection:
    """A cold session is new. A warm one has cached all definitions and plans that the scenario needs."""
    redirection = INDIRECT[kind]
    redirection.prepare(scenario)
    if sessions == "cold":
        scenario.restart()
        return redirection
    consumer, reads = scenario.mount(), [query(redirection.price_query(scenario)), NEGATIVE_NUMBER]
    for run in range(WARM_UP):
        scenario.append_script(sql(redirection.text(scenario, redirection.write)), notes=[])
        consumer.ask("flush")
        assert consumer.call(Submission(f"warm-{run}", scenario.partition, reads, [])).startswith("declined")
    scenario.database.execute(redirection.text(scenario, "DELETE FROM sales_{n}"))
    return redirection


def migrate_at(gate: Switch, scenario: Scenario, redirection: Redirection) -> None:
    until(lambda: scenario.deployment.instance(0).arrivals(gate), "the database transaction to begin")
    redirection.migrate(scenario)
    gate.turn_off()


def apply_across(scenario: Scenario, redirection: Redirection, *steps: Step) -> None:
    """Applies the steps in a trial, or without trials in a batch."""
    consumer, gate = scenario.deployment.instance(0), scenario.switch()
    id = len(scenario.logged_notes())
    if scenario.deployment.options.has_trials:
        call = Submission("call", scenario.partition, [ANY_NUMBER], [wait(gate), *steps])
        consumer.submit(call)
        migrate_at(gate, scenario, redirection)
        assert consumer.await_outcomes(call) == [str(id)]
    else:
        scenario.append_script(wait(gate), *steps, notes=[])
        migrate_at(gate, scenario, redirection)
    until(lambda: scenario.stored("next_id") == id + 1, "the transaction to be applied")


def assert_reads_price_across(scenario: Scenario, redirection: Redirection, *reads: Read) -> None:
    consumer, gate = scenario.deployment.instance(0), scenario.switch()
    call = Submission("call", scenario.partition, reads, [comment(VALUE)], gate=gate)
    id = len(scenario.logged_notes())
    consumer.submit(call)
    migrate_at(gate, scenario, redirection)
    assert consumer.await_outcomes(call) == [str(id)]
    assert scenario.logged_notes()[id:] == [(id, str(PRICE))]


@cases(list(REDIRECTIONS["postgresql"]))
def test_a_redirected_apply_loses_nothing(scenario: Scenario, kind: str) -> None:
    redirection = prepare(scenario, kind)

    apply_across(scenario, redirection, sql(redirection.text(scenario, redirection.write)))

    assert scenario.database.execute(redirection.text(scenario, redirection.written)) == [(PRICE,)]


@cases([kind for kind in REDIRECTIONS["postgresql"] if kind != "new_trigger"])
def test_a_redirected_decision_sees_all_rows(scenario: Scenario, kind: str) -> None:
    redirection = prepare(scenario, kind)

    assert_reads_price_across(scenario, redirection, query(redirection.price_query(scenario)))


@indirect_cases
def test_an_indirectly_redirected_apply_loses_nothing(scenario: Scenario, kind: str, sessions: str) -> None:
    redirection = prepare_sessions(scenario, kind, sessions)

    apply_across(scenario, redirection, sql(redirection.text(scenario, redirection.write)))

    assert scenario.database.execute(redirection.text(scenario, redirection.written)) == [(PRICE,)]


@indirect_cases
def test_an_indirectly_redirected_decision_sees_all_rows(scenario: Scenario, kind: str, sessions: str) -> None:
    redirection = prepare_sessions(scenario, kind, sessions)

    assert_reads_price_across(scenario, redirection, query(redirection.price_query(scenario)))


@cases(USUAL_KINDS, ["postgresql"])
def test_a_redirected_apply_is_noticed_after_a_rollback_to_a_savepoint(scenario: Scenario, kind: str) -> None:
    """The rollback releases the table's lock. The sequence stands for a variable, which keeps what was read."""
    redirection, variable = prepare(scenario, kind), f"variable_{scenario.partition}"
    scenario.create("SEQUENCE", variable, "MINVALUE 0")
    read = sql(f"SELECT setval('{variable}', ({redirection.price_query(scenario)}))")

    apply_across(scenario, redirection, sql("SAVEPOINT own"), read, sql("ROLLBACK TO SAVEPOINT own"))

    assert scenario.database.execute(f"SELECT last_value FROM {variable}") == [(PRICE,)]


@cases(USUAL_KINDS)
def test_a_redirected_decision_is_noticed_after_a_rollback_to_a_savepoint(scenario: Scenario, kind: str) -> None:
    redirection = prepare(scenario, kind)
    read = query(redirection.price_query(scenario))

    assert_reads_price_across(
        scenario, redirection, statement("SAVEPOINT own"), read, statement("ROLLBACK TO SAVEPOINT own")
    )


@pytest.mark.with_trials
@pytest.mark.only_on("postgresql")
def test_calls_share_a_trial_across_the_removal_of_a_views_table(scenario: Scenario) -> None:
    """Before the second decision, Waltz reads the view's definition in the snapshot, which names the dropped table."""
    repointed = prepare(scenario, "repointed_view")
    redirection = replace(repointed, migration=[*repointed.migration, "DROP TABLE products_{n}"])
    consumer, gate = scenario.deployment.instance(0), scenario.switch()
    sell = sql(redirection.text(scenario, "INSERT INTO sales_{n} SELECT price FROM {source}"))
    first = Submission("sell", scenario.partition, [ANY_NUMBER], [wait(gate), sell])
    second = Submission("read", scenario.partition, [query(redirection.price_query(scenario))], [comment(VALUE)])

    scenario.queue(consumer, first, second)
    migrate_at(gate, scenario, redirection)

    assert consumer.await_outcomes(first, second) == ["0", "1"]
    assert scenario.logged_notes()[1] == (1, str(PRICE))
