"""A node and a database server, on which cases run one after another."""

import contextlib
import os
import tempfile
from pathlib import Path

from harness.node import start_node

from . import engines
from .case import Case, Dialect
from .history import Fault, History
from .oracle import judge
from .run import run

# Nothing here uses TLS, but PyMySQL would load all of the system's certificates for each connection.
os.environ["SSL_CERT_FILE"] = os.devnull

_PARTITIONS = 64
"""Each case takes empty partitions. When none are left, a new node replaces the old one."""


class Bench:
    def __init__(self, dialect: Dialect) -> None:
        self._cleanup = contextlib.ExitStack()
        self._engine = engines.start(dialect, _temporary_folder(self._cleanup))
        self._cleanup.callback(self._engine.close)
        self._node_cleanup = self._cleanup.enter_context(contextlib.ExitStack())
        self._unused = range(0)

    def find_fault(self, case: Case) -> Fault | None:
        """Runs the case once."""
        if len(self._unused) < case.partitions:
            self._replace_node()
        partitions = self._unused[: case.partitions]
        self._unused = self._unused[case.partitions :]
        history = History()
        try:
            run(case, self._engine, self._node.address, partitions, history)
            judge(case, history, self._engine)
        except Fault as fault:
            fault.history = history
            return fault
        return None

    def close(self) -> None:
        self._cleanup.close()

    def _replace_node(self) -> None:
        self._node_cleanup.close()
        self._node = start_node(_temporary_folder(self._node_cleanup), _PARTITIONS)
        self._node_cleanup.callback(self._node.kill)
        self._unused = range(_PARTITIONS)


def _temporary_folder(cleanup: contextlib.ExitStack) -> Path:
    return Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="waltz-generated-")))
