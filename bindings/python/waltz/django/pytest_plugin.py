"""The fixture `waltz_log` for pytest-django. Add `pytest_plugins = ["waltz.django.pytest_plugin"]` to `conftest.py`."""

from collections.abc import Iterator

import pytest

from .testing import TestLog, empty_log


@pytest.fixture
def waltz_log(transactional_db: None) -> Iterator[TestLog]:
    """An empty log, marks table and key store for one test."""
    with empty_log() as log:
        yield log
