"""Scenarios that check that the settings for Waltz's own statements don't reach the application.

A query lists the settings that differ from their defaults, and the proxy reads its result.
"""

import re

import pytest
from harness.scenario import Scenario
from harness.servers import IS_MARIADB
from harness.steps import Step, insert, sql
from harness.waiting import until

pytestmark = pytest.mark.only_on("postgresql", "mysql")

_SCHEMA = "information_schema" if IS_MARIADB else "performance_schema"
REPORT = {
    # On a Unix socket the TCP settings always read as 0, so only their source shows a change.
    "postgresql": "SELECT concat('<<', string_agg(concat(name, '=', setting), '|'), '>>') FROM pg_settings"
    " WHERE source = 'session' AND (setting <> reset_val OR name ~ '^tcp_')",
    "mysql": "SELECT CONCAT_WS('', '<<', GROUP_CONCAT(LOWER(variable_name) SEPARATOR '|'), '>>') AS report"
    f" FROM {_SCHEMA}.session_variables AS own JOIN {_SCHEMA}.global_variables AS shared USING (variable_name)"
    " WHERE own.variable_value <> shared.variable_value",
}
RESULT = rb"<<([^<>']*)>>"

OF_DRIVERS = (
    "application_name|extra_float_digits|TimeZone|DateStyle|autocommit|sql_mode|time_zone"
    "|character_set_|collation_|session_track_|(transaction|tx)_(isolation|read_only|deferrable)"
)
"""What drivers and frameworks set without Waltz, and the mode of the transaction."""
OF_SNAPSHOTS = f"{OF_DRIVERS}|max_parallel_workers(_per_gather)?=0"
"""The check for migrations can't see what a parallel worker reads."""
OF_BATCHES = rf"{OF_SNAPSHOTS}|idle_\w*transaction_\w*timeout|wait_timeout|net_write_timeout|tcp_user_timeout"
"""The timeouts that end the batch of a frozen instance have to last as long as the batch."""


def unexpected(reports: list[str], allowed: str) -> set[str]:
    assert reports
    return {setting for setting in "|".join(reports).split("|") if setting and not re.match(allowed, setting)}


@pytest.mark.also_with_trials
def test_no_setting_reaches_apply_or_a_decision(scenario: Scenario) -> None:
    report, proxy = REPORT[scenario.database.dialect], scenario.server.proxy
    in_apply = proxy.watch_replies(RESULT)
    for _ in range(2):
        scenario.append_between_inserts(sql(report))
    consumer = scenario.mount()
    consumer.ask("flush")
    assert not unexpected(in_apply, OF_BATCHES)

    in_decision = proxy.watch_replies(RESULT)
    consumer.decide(scenario.partition, report)
    # A tried decision runs inside the database transaction that holds the mark.
    assert not unexpected(in_decision, OF_BATCHES if scenario.deployment.options.has_trials else OF_SNAPSHOTS)


@pytest.mark.only_on("postgresql")
def test_a_deferred_trigger_has_the_settings_of_the_application(scenario: Scenario) -> None:
    scenario.database.execute(
        "CREATE OR REPLACE FUNCTION report() RETURNS trigger LANGUAGE plpgsql"
        f" AS $$ BEGIN RAISE NOTICE USING MESSAGE = ({REPORT['postgresql']}); RETURN NULL; END $$;"
        " CREATE CONSTRAINT TRIGGER report AFTER INSERT ON applied INITIALLY DEFERRED"
        f" FOR EACH ROW WHEN (NEW.partition_id = {scenario.partition}) EXECUTE FUNCTION report()"
    )
    try:
        consumer = scenario.mount()
        for settings in (set(), {"lock_timeout=77000", "enable_seqscan=off"}):
            reports = scenario.server.proxy.watch_replies(RESULT)
            scenario.append_between_inserts(*(sql(f"SET LOCAL {setting}") for setting in settings))
            consumer.ask("flush")
            assert unexpected(reports, OF_BATCHES) == settings
    finally:
        scenario.database.execute("DROP TRIGGER report ON applied")


@pytest.mark.also_with_trials
def test_no_setting_stays_in_a_pooled_session(scenario: Scenario) -> None:
    """The sessions have served batches that were rolled back, batches that were committed, and a decision."""
    bug, proxy = scenario.switch(), scenario.server.proxy
    scenario.append_script(insert("0"), Step("fail").only_while(bug), notes=["0"])
    consumer = scenario.mount()
    scenario.await_stall(consumer, at=0, reason="scripted failure")
    bug.turn_off()
    until(lambda: not consumer.ask("stall", scenario.partition), "the stall to end")
    assert consumer.decide(scenario.partition) == 1
    consumer.ask("flush")
    consumer.ask("unmount")
    until(lambda: proxy.quiet_for() > 1, "the sessions to become idle")

    reports = proxy.watch_replies(RESULT)
    until(proxy.inject(REPORT[scenario.database.dialect]), "the report of each session")
    proxy.drop_connections()

    assert not unexpected(reports, OF_DRIVERS)
