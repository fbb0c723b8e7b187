import threading
import time

import pytest

import waltz
from waltz.testing import TestCluster


@pytest.fixture
def cluster():
    with TestCluster() as started:
        yield started


@pytest.fixture
def client(cluster):
    with waltz.connect(cluster) as connected:
        yield connected


@pytest.fixture
def until():
    def wait(condition):
        deadline = time.monotonic() + 60
        while not condition():
            assert time.monotonic() < deadline, "it did not happen"
            time.sleep(0.005)

    return wait


@pytest.fixture(autouse=True)
def no_thread_is_left(until):
    before = set(threading.enumerate())
    yield
    until(lambda: set(threading.enumerate()) <= before)
