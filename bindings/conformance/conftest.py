"""Runs every scenario against every driver: on one of its databases, or with WALTZ_TEST_LONG=1 on all of them."""

import contextlib
import os
from collections.abc import Callable, Iterator
from typing import cast

import pytest
from harness.databases import Database, MariaDb, Postgres, Sqlite
from harness.deployment import Deployment, Processes
from harness.drivers import DRIVERS, Driver
from harness.scenario import Scenario

_IS_LONG = os.environ.get("WALTZ_TEST_LONG") == "1"
_MATRIX = [
    pytest.param((driver, dialect), id=f"{driver.name}-{dialect}")
    for number, driver in enumerate(DRIVERS)
    # In a short run, the drivers take their databases in turn.
    for dialect in (driver.dialects if _IS_LONG else (driver.dialects[number % len(driver.dialects)],))
]


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    def applies(item: pytest.Function) -> bool:
        _, dialect = cast(tuple[Driver, str], item.callspec.getparam("deployment"))
        return all(dialect in mark.args for mark in item.iter_markers("only_on"))

    items[:] = filter(applies, items)


@pytest.fixture(scope="session")
def databases(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Database]]:
    constructors: dict[str, Callable[[], Database]] = {
        "postgresql": Postgres,
        "mysql": MariaDb,
        "sqlite": lambda: Sqlite(tmp_path_factory.mktemp("sqlite")),
    }
    opened: dict[str, Database] = {}
    with contextlib.ExitStack() as stack:

        def database(dialect: str) -> Database:
            # A SQLite file keeps its journal mode, so each driver gets a new one.
            if dialect not in opened or dialect == "sqlite":
                opened[dialect] = stack.enter_context(contextlib.closing(constructors[dialect]()))
            return opened[dialect]

        yield database


@pytest.fixture(scope="session")
def processes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Processes]:
    with contextlib.closing(Processes(tmp_path_factory.mktemp("consumers"))) as started:
        yield started


@pytest.fixture(scope="session", params=_MATRIX)
def deployment(
    request: pytest.FixtureRequest,
    databases: Callable[[str], Database],
    processes: Processes,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Deployment]:
    driver, dialect = request.param
    folder = tmp_path_factory.mktemp("node")
    with contextlib.closing(Deployment(driver, databases(dialect), processes, folder)) as started:
        # If the consumer does not start, all its scenarios fail at once.
        started.instance(0)
        yield started


@pytest.fixture
def scenario(
    request: pytest.FixtureRequest, deployment: Deployment, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Scenario]:
    for consumer in deployment.running:
        consumer.forget_output()
    failures_before = request.session.testsfailed
    current = Scenario(deployment, tmp_path_factory.mktemp("switches"))
    yield current
    current.turn_off_switches()
    if request.session.testsfailed == failures_before:
        for consumer in deployment.running:
            consumer.ask("unmount")
    else:
        for consumer in deployment.running:
            print(f"Errors of steps: {consumer.events('raised')[-3:]}\nEnd of the log:\n{consumer.log.read()[-3000:]}")
        # The next scenario must not inherit a consumer that hangs.
        deployment.kill_instances()
