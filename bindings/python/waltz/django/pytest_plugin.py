"""The fixture `waltz_log` for pytest-django. Add `pytest_plugins = ["waltz.django.pytest_plugin"]` to `conftest.py`."""

from collections.abc import Iterator
from typing import Any

import pytest

from ..testing import Checks
from .testing import TestLog, _new_log

_LOG = pytest.StashKey[TestLog]()


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "waltz_checks(on=True, **options): adjusts the checks of `waltz_log`")
    config.addinivalue_line("markers", "waltz_partitions(count): sets the number of partitions of `waltz_log`")


@pytest.fixture
def waltz_log(request: pytest.FixtureRequest, transactional_db: None) -> Iterator[TestLog]:
    """An empty log, marks table and key store for one test, and the replay, lock and entity checks after it.

    The marker `waltz_checks` takes the fields of `Checks`, or `False` to turn them off. `waltz_partitions` takes a
    number of partitions other than 1.
    """
    layout = request.node.get_closest_marker("waltz_partitions")
    partitions = layout.args[0] if layout else 1
    marker = request.node.get_closest_marker("waltz_checks")
    with _new_log(partitions, _checks(*marker.args, **marker.kwargs) if marker else True) as log:
        request.node.stash[_LOG] = log
        yield log
        del request.node.stash[_LOG]


def _checks(on: bool = True, **options: Any) -> Checks | bool:
    return on and Checks(**options)


@pytest.hookimpl(trylast=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Runs after a test has passed, while the mocks of its fixtures are still active."""
    if _LOG in item.stash:
        item.stash[_LOG]._run_checks()
