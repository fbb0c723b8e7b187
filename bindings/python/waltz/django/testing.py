"""Gives each test of a Django project an empty log, marks table and key store, and runs jobs when the test asks."""

import contextlib
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.test import TransactionTestCase

from .._clients.vault import KeyStore
from .._errors import DatabaseError
from .._execution.jobs import FailedJob, JobFailures
from .._sql.checks import Recording
from ..testing import Checks, MemoryKeyStore, TestCluster
from . import _service
from ._process import Process
from ._settings import client_arguments, configured_keys, database_alias

__all__ = ["TestLog", "WaltzTestCase", "empty_log"]

# The other arguments describe the real cluster and log.
_KEPT_ARGUMENTS = ("lazy", "threads", "close_timeout")


class TestLog:
    """The log of one test. Workers run only inside `run_jobs`, so a test can check the state before and after."""

    # pytest would take it for a class of tests.
    __test__ = False

    def __init__(self, cluster: TestCluster) -> None:
        self.cluster = cluster
        self._recording: Recording | None = None

    def run_jobs(
        self, *, after: float | timedelta = 0, timeout: float = 30, failures: JobFailures = "raise"
    ) -> list[FailedJob]:
        """Runs all jobs that are due, and the jobs that they cause. Returns once their results are applied.

        `after` first advances the cluster's clock, but not Python's. Raises `waltz.Refused` if a job fails, unless
        `failures` is set as for `Client.wait_for_jobs`.
        """
        if seconds := after.total_seconds() if isinstance(after, timedelta) else after:
            self.cluster.advance_clock(seconds)
        with _workers():
            return _service.client().wait_for_jobs(timeout=timeout, failures=failures)

    def _run_checks(self) -> None:
        if self._recording is not None:
            client = _service.client()
            client._check_entities(self._recording)
            client._check_database(self._recording)


@contextlib.contextmanager
def empty_log(partitions: int = 1, *, checks: Checks | bool = True) -> Iterator[TestLog]:
    """Points `waltz.django` at a new `TestCluster` and a key store in memory. The end closes all of its connections.

    The test has to commit its database changes and flush the tables afterwards, as a `TransactionTestCase` does.
    The replay, lock and entity checks run at the end of the block, unless it raises an exception or `checks` is false.
    """
    with _new_log(partitions, checks) as log:
        yield log
        log._run_checks()


@contextlib.contextmanager
def _new_log(partitions: int, checks: Checks | bool) -> Iterator[TestLog]:
    _service._refuse_test_transaction()
    _service.close()
    alias = database_alias()
    _refuse_memory(alias)
    marks = apps.get_model("waltz.Mark").objects.using(alias)
    if marks.exists():
        raise DatabaseError(
            f"the database {alias!r} has applied another log: it is no test database, or a test has used Waltz "
            "without `WaltzTestCase` or `waltz_log`"
        )
    with TestCluster(partitions, checks=False) as cluster, contextlib.ExitStack() as at_end:
        at_end.callback(lambda: marks.all().delete())
        at_end.callback(setattr, _service, "process", _service.process)
        at_end.callback(_service.close)
        # A test that overrides the settings gets several clients, which have to share their `Checks`.
        log = TestLog(cluster)
        checks = Checks() if checks is True else checks
        if checks:
            log._recording = cluster._recording_for(checks)
            log._recording.is_run_by_framework = True
        _service.process = _TestProcess(cluster, checks)
        # This starts the schedules, and registers the workers that start at the log's end.
        with _workers():
            pass
        yield log


class WaltzTestCase(TransactionTestCase):
    """A `TransactionTestCase` whose tests each run in an `empty_log`, from before `setUp` to after their cleanups."""

    partitions = 1
    checks: Checks | bool = True
    """Runs the replay, lock and entity checks after each test method that has passed, before `tearDown`."""
    log: TestLog

    def _callSetUp(self) -> None:
        # Unlike `setUp`, this also runs if a subclass doesn't call `super()`, which would then use the real log.
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        self.log = stack.enter_context(_new_log(self.partitions, self.checks))
        super()._callSetUp()  # type: ignore[misc]

    def _callTestMethod(self, method: Callable[[], object]) -> None:
        super()._callTestMethod(method)  # type: ignore[misc]
        self.log._run_checks()


class _TestProcess(Process):
    def __init__(self, cluster: TestCluster, checks: Checks | bool) -> None:
        super().__init__(checks)
        self._cluster = cluster
        self._keys = MemoryKeyStore()

    def arguments(self) -> dict[str, Any]:
        kept = {name: value for name, value in client_arguments().items() if name in _KEPT_ARGUMENTS}
        return {**kept, "server": self._cluster}

    def open_keys(self) -> KeyStore:
        # A setting that would fail in production fails here too.
        configured_keys()
        return self._keys


@contextlib.contextmanager
def _workers() -> Iterator[None]:
    workers = _service.start_workers()
    try:
        yield
    finally:
        for worker in workers:
            worker._stop()
        for worker in workers:
            worker.close()


def _refuse_memory(alias: str) -> None:
    connection: Any = connections[alias]
    if connection.vendor == "sqlite" and connection.is_in_memory_db():
        raise ImproperlyConfigured(
            "Waltz's connections can't share an SQLite database in memory: "
            f'add "TEST": {{"NAME": "test.sqlite3"}} to DATABASES["{alias}"]'
        )
