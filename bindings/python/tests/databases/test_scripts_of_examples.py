"""The examples that are single scripts pass the checks under concurrent callers, and ignore the events of others."""

import importlib.util
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import waltz

EXAMPLES = Path(__file__).parents[4] / "examples"


@pytest.fixture
def run(cluster, client, monkeypatch):
    """`run(name, test)` runs a script with the checks, and calls `test(script)` when the script reads its input."""
    connect = waltz.connect
    monkeypatch.setattr(waltz, "connect", lambda log=None, **settings: connect(cluster, checks=True, **settings))

    def run_script(name, test):
        spec = importlib.util.spec_from_file_location(name, EXAMPLES / name / f"{name}.py")
        script = importlib.util.module_from_spec(spec)

        def lines():
            for partition in range(4):
                client.append(partition, b"\xff", event="parking.paid")
                client.append_group(partition, [waltz.Timer("reminder", "ada").after(60, "")])
            test(script)
            yield from ()

        monkeypatch.setattr(sys, "stdin", lines())
        spec.loader.exec_module(script)
        return script

    return run_script


def concurrently(call, arguments):
    with ThreadPoolExecutor(len(arguments)) as callers:
        return sorted(callers.map(call, arguments))


def test_the_inventory_reserves_no_more_than_it_has(run, postgres, monkeypatch):
    def reserve(inventory):
        assert inventory.answer("deliver", "north", "d1", "apples=5") == "delivered"
        answers = concurrently(lambda order: inventory.answer("reserve", "north", order, "apples=2"), "abcd")
        assert answers == ["reserved", "reserved", "sold out", "sold out"]
        assert concurrently(lambda order: inventory.answer("release", "north", order), "abcd").count("released") == 2
        assert inventory.answer("show", "north") == "apples=5"

    postgres.execute((EXAMPLES / "inventory/tables.sql").read_text())
    monkeypatch.setenv("DATABASE_URL", postgres.conninfo)
    run("inventory", reserve).database.close()


def test_the_box_office_sells_only_what_the_customer_can_pay(run):
    def buy(tickets):
        assert tickets.answer(["announce", "opera", "4", "10"]) == tickets.answer(["open", "ada", "20"]) == "ok"
        answers = concurrently(lambda order: tickets.answer(["buy", "opera", order, "ada"]), "1234")
        assert (answers.count("no ticket"), len(set(answers))) == (2, 3)
        assert tickets.answer(["balance", "ada"]) == "0"

    run("tickets", buy)
