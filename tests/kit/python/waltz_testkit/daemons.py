"""Runs the processes of servers that refuse to run as root, such as databases."""

import contextlib
import functools
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from .waiting import TIMEOUT, until

_USER = "nobody" if os.getuid() == 0 else None
"""The servers refuse to run as root."""


def find_program(name: str, *folders: Path) -> str:
    """Searches the folders, and then the path."""
    found = shutil.which(name, path=os.pathsep.join([*map(str, folders), os.environ["PATH"], "/usr/sbin"]))
    assert found, f"{name} is not installed: as root, `bindings/test` installs it"
    return found


@contextlib.contextmanager
def frozen(process: subprocess.Popen[str]) -> Iterator[None]:
    """Stops the process for the duration of the block. Its connections stay open."""
    process.send_signal(signal.SIGSTOP)
    # Other threads keep running until one of them has handled the signal.
    os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


class Daemon:
    """A server process in a temporary folder. It ends with this process, even if this process is killed."""

    def __init__(self) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="waltz-"))
        self.log = self.folder / "log"
        self._cleanup = contextlib.ExitStack()
        self._cleanup.callback(shutil.rmtree, self.folder)
        self._running = self._cleanup.enter_context(contextlib.ExitStack())
        if _USER:
            shutil.chown(self.folder, _USER)

    def prepare(self, *command: str) -> None:
        """Runs a command that creates the server's files."""
        done = subprocess.run(command, user=_USER, cwd=self.folder, capture_output=True, text=True, timeout=5 * TIMEOUT)
        assert done.returncode == 0, done.stdout + done.stderr

    def start(self, *command: str, ready: str, end: signal.Signals = signal.SIGKILL) -> None:
        """Returns when the server has logged the text `ready`."""
        self._start_again = functools.partial(self.start, *command, ready=ready, end=end)
        with self.log.open("w") as output:
            process = subprocess.Popen(command, user=_USER, cwd=self.folder, stdout=output, stderr=output)
        self._running.callback(process.wait, TIMEOUT)
        # The guard sends the signal when its input is closed.
        guard = ["sh", "-c", f"read -r _; kill -{end.value} {process.pid}"]
        self._running.enter_context(subprocess.Popen(guard, stdin=subprocess.PIPE, start_new_session=True))
        try:
            until(lambda: ready in self.log.read_text(), f"{command[0]} to start")
        except AssertionError:
            print(self.log.read_text())
            self.close()
            raise

    def kill_and_restart(self) -> None:
        self._running.close()
        self._start_again()

    def close(self) -> None:
        """Ends the server as a crash would, and deletes its files."""
        self._cleanup.close()
