"""Runs `waltz serve` on loopback."""

import contextlib
import json
import os
import select
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from .daemons import frozen
from .waiting import TIMEOUT, until


class Node:
    """A node's process, which is ready when the constructor returns. Leaving a `with` block kills it.

    The node runs in `folder`, where it keeps its data in `NAME/` and appends its log to `NAME.log`. It ends with this
    process, even if this process is killed. `prefix` is a command that runs the program, such as `prlimit`.
    """

    address: str
    """The node's `HOST:PORT`, which stays the same when it restarts."""
    http: str | None
    """The `HOST:PORT` of its HTTP interface, if it has the flag `--http`."""
    listeners: dict[str, str]
    """The `HOST:PORT` of each listener, by the name of its flag."""
    process: subprocess.Popen[str]

    def __init__(
        self,
        program: str | Path,
        folder: str | Path,
        *flags: str,
        name: str = "node",
        listen: str = "127.0.0.1:0",
        prefix: Sequence[str] = (),
        timeout: float = TIMEOUT,
    ) -> None:
        # A relative path would be resolved in the node's folder.
        executable = os.path.abspath(shutil.which(program) or program)
        self._command = [*prefix, executable, "serve", "--json", "--while-stdin-open", f"--data={name}", *flags]
        self._folder = Path(folder)
        self._log = self._folder / f"{name}.log"
        self._timeout = timeout
        self.address = listen
        self._folder.mkdir(parents=True, exist_ok=True)
        self._start_or_fail()

    def __enter__(self) -> Node:
        return self

    def __exit__(self, *exception: object) -> None:
        self.kill()

    def start(self) -> None:
        """Starts a node again whose process has ended. The caller must have kept its ports reserved."""
        self.kill()
        self._start_or_fail()

    def kill_and_restart(self) -> None:
        self.kill()
        # Another process may use the port for a moment.
        until(self._try_to_start, f"the node to restart: see {self._log}", self._timeout)

    def kill(self) -> None:
        """Kills the process if it still runs, and waits for it."""
        with self.process:
            self.process.kill()

    def frozen(self) -> contextlib.AbstractContextManager[None]:
        """Stops the process for the duration of the block. Its connections stay open."""
        return frozen(self.process)

    def log(self) -> str:
        """All that the node has logged, also before a restart."""
        return self._log.read_text("utf-8", "replace")

    def _start_or_fail(self) -> None:
        if not self._try_to_start():
            raise AssertionError(f"the node did not start: {self.log()}")

    def _try_to_start(self) -> bool:
        command = [*self._command, f"--listen={self.address}"]
        with self._log.open("a") as log:
            self.process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                cwd=self._folder,
                env={**os.environ, "WALTZ_NODE__INIT": "true"},
                text=True,
            )
        output = self.process.stdout
        assert output is not None
        # The node prints one line when it is ready. If it exits first, the line is empty.
        if select.select([output], [], [], self._timeout)[0] and (line := output.readline()):
            self.listeners = json.loads(line)
            self.address = self.listeners["listen"]
            self.http = self.listeners.get("http")
            return True
        self.kill()
        return False


@contextlib.contextmanager
def three_nodes(
    program: str | Path, folder: str | Path, *cluster_flags: str, node_flags: Sequence[str] = ()
) -> Iterator[list[Node]]:
    """Runs a cluster with three replicas. Its first node gets `cluster_flags`, and every node `node_flags`."""
    with contextlib.ExitStack() as running:
        flags = ["--node=1", "--replicas=3", *cluster_flags, *node_flags]
        first = running.enter_context(Node(program, folder, *flags, name="node-1"))
        nodes = [first]
        for number in 2, 3:
            flags = [f"--node={number}", f"--coordinator={first.address}", *node_flags]
            nodes.append(running.enter_context(Node(program, folder, *flags, name=f"node-{number}")))
        yield nodes


def addresses_of(nodes: Sequence[Node]) -> str:
    """The nodes' addresses, in the form that a client's `server` setting takes."""
    return ",".join(node.address for node in nodes)
