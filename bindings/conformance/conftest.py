"""Runs each scenario on some pairs of a driver and a database. README.md says how they are chosen."""

import contextlib
import os
import random
from collections import defaultdict
from collections.abc import Callable, Generator, Iterator
from typing import cast

import pytest
from harness.databases import Database, MySql, Postgres, Sqlite
from harness.deployment import Deployment, Options, Processes
from harness.drivers import DRIVERS, SHORT_RUN, Driver
from harness.scenario import Scenario
from harness.waiting import IS_LONG

# Nothing here uses TLS, but PyMySQL would load all of the system's certificates for each connection.
os.environ["SSL_CERT_FILE"] = os.devnull

_HAS_FAILED = pytest.StashKey[bool]()
_PAIRS_PER_SCENARIO = int(os.environ.get("WALTZ_TEST_PAIRS", 2 if IS_LONG else 1))
_MATRIX = [
    pytest.param((driver, dialect), id=name, marks=pytest.mark.xdist_group(name))
    for driver in DRIVERS
    for dialect in driver.dialects
    if (name := f"{driver.name}-{dialect}") in SHORT_RUN or IS_LONG
]


def _pair(item: pytest.Function) -> tuple[Driver, str] | None:
    """The generated test has none."""
    if "deployment" not in item.fixturenames:
        return None
    return cast(tuple[Driver, str], item.callspec.getparam("deployment"))


def _applies(item: pytest.Function) -> bool:
    if not IS_LONG and item.get_closest_marker("long"):
        return False
    if not (pair := _pair(item)):
        return True
    driver, dialect = pair
    has_dialect = all(dialect in mark.args for mark in item.iter_markers("only_on"))
    return has_dialect and all(getattr(driver, mark.args[0]) for mark in item.iter_markers("only_with"))


def _surplus(items: list[pytest.Function]) -> set[pytest.Function]:
    """The runs of scenarios beyond their share of pairs. The choice depends only on a scenario's name and its pairs."""
    runs = defaultdict[str, list[pytest.Function]](list)
    for item in items:
        if (pair := _pair(item)) and not item.get_closest_marker("every_pair"):
            driver, dialect = pair
            runs[item.name.replace(f"{driver.name}-{dialect}", "")].append(item)
    surplus: set[pytest.Function] = set()
    for scenario, candidates in runs.items():
        candidates.sort(key=lambda item: item.name)
        random.Random(scenario).shuffle(candidates)
        surplus.update(candidates[_PAIRS_PER_SCENARIO:])
    return surplus


def _has_trials(item: pytest.Item) -> bool:
    return item.get_closest_marker("with_trials") is not None


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if IS_LONG and metafunc.definition.get_closest_marker("also_with_trials"):
        metafunc.parametrize(
            "scenario", ["plain", pytest.param("trials", marks=pytest.mark.with_trials)], indirect=True
        )


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> Generator[None]:
    # Turning trials on restarts the instances, so those scenarios come last. Pytest then groups by deployment.
    items[:] = sorted(filter(_applies, items), key=_has_trials)
    yield
    # Pytest has applied `-k` by now, so a pair that is selected alone gets all scenarios.
    surplus = _surplus(items)
    items[:] = [item for item in items if item not in surplus]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    item.stash[_HAS_FAILED] = report.failed
    return report


@pytest.fixture(scope="session")
def databases(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Database]]:
    constructors: dict[str, Callable[[], Database]] = {
        "postgresql": Postgres,
        "mysql": MySql,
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
        Scenario(started, folder).warm_up(0)
        yield started


@pytest.fixture
def scenario(
    request: pytest.FixtureRequest, deployment: Deployment, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Scenario]:
    for consumer in deployment.running:
        consumer.forget_output()
    deployment.options = Options(has_trials=_has_trials(request.node))
    deployment.own_options.clear()
    current = Scenario(deployment, tmp_path_factory.mktemp("switches"))
    yield current
    current.turn_off_switches()
    if not request.node.stash[_HAS_FAILED]:
        for consumer in deployment.running:
            consumer.ask("unmount")
    else:
        for consumer in deployment.running:
            print(f"Last outcomes: {consumer.events('outcome')[-5:]}")
            print(f"Errors of steps: {consumer.events('raised')[-3:]}\nEnd of the log:\n{consumer.log.read()[-3000:]}")
        # The next scenario must not inherit a consumer that hangs.
        deployment.kill_instances()
    current.clean_up()
