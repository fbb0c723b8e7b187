"""Keeps the tests of an application away from the cluster that its settings name."""

from collections.abc import Mapping

from .._errors import Refused
from .._support.stack import is_main_thread_in
from .in_process import InProcessCluster

_TEST_RUNNERS = ("_pytest", "django.test", "unittest.case", "unittest.suite")
_is_allowed = False


def allow_real_cluster() -> None:
    """Lets this process's tests connect a Django or SQLAlchemy service to nodes, such as ones that they start."""
    global _is_allowed
    _is_allowed = True


def refuse_real_cluster_in_tests(arguments: Mapping[str, object], remedy: str) -> None:
    """Takes the arguments of `waltz.connect`."""
    if not (_is_allowed or isinstance(arguments.get("server"), InProcessCluster)) and is_main_thread_in(_TEST_RUNNERS):
        raise Refused(
            f"this test would append to the real log, and take its jobs: {remedy}. If the nodes exist only for tests, "
            "call `waltz.testing.allow_real_cluster()` first"
        )
