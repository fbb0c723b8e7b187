"""Takes the steps of a tutorial as its reader would in one terminal."""

import contextlib
import os
import re
import select
import signal
import subprocess
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from page import Command, Edit, Failure, NewFile, Step

SECONDS_PER_COMMAND = 300
SECONDS_PER_RUST_BUILD = 3600


class Terminal:
    """Runs each command in a new shell, which inherits the folder and exported variables of the previous one."""

    def __init__(self, work: Path, variables: dict[str, str], functions: str = "") -> None:
        """`functions` is shell code that runs before each command."""
        (work / "reader").mkdir()
        self.transcript = ""
        self._functions, self._saved_variables = functions, work / "variables"
        # The default port may belong to another node on this machine.
        self._variables = variables | {"PWD": str(work / "reader"), "WALTZ_NODE__LISTEN": "127.0.0.1:0"}

    def follow(self, steps: Iterable[Step]) -> None:
        with contextlib.ExitStack() as background:
            for step in steps:
                folder = Path(self._variables["PWD"])
                if isinstance(step, NewFile):
                    (folder / step.path).parent.mkdir(parents=True, exist_ok=True)
                    (folder / step.path).write_text(step.text)
                elif isinstance(step, Edit):
                    (folder / step.path).write_text(step.apply((folder / step.path).read_text()))
                elif step.text.endswith("&"):
                    process = background.enter_context(self._shell(f"exec {step.text[:-1]}", stderr=None))
                    self.transcript += f"$ {step.text}\n"
                    if step.output:
                        self._wait_until_ready(step, process)
                else:
                    self._run(step)

    @contextlib.contextmanager
    def _shell(self, script: str, stderr: int | None) -> Iterator[subprocess.Popen[str]]:
        with subprocess.Popen(
            ["bash", "-o", "pipefail", "-c", f"{self._functions}\n{script}", "bash", self._saved_variables],
            cwd=self._variables["PWD"],
            env=self._variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=stderr,
            text=True,
            process_group=0,
        ) as shell:
            try:
                yield shell
            finally:
                if shell.poll() is None:
                    os.killpg(shell.pid, signal.SIGKILL)

    def _wait_until_ready(self, command: Command, node: subprocess.Popen[str]) -> None:
        assert node.stdout is not None
        line = node.stdout.readline() if select.select([node.stdout], [], [], SECONDS_PER_COMMAND)[0] else ""
        self.transcript += line
        if not (address := re.search(r"127\.0\.0\.1:\d+", line)):
            raise Failure(f"`{command.text}` did not print the address of a node")
        self._variables["WALTZ_SERVER"] = address[0]
        command.check_output(line.replace(address[0], "127.0.0.1:7400"))

    def _run(self, command: Command) -> None:
        began = time.monotonic()
        timeout = (
            SECONDS_PER_RUST_BUILD if re.match("cargo (build|install|test)", command.text) else SECONDS_PER_COMMAND
        )
        script = f"trap 'env -0 >\"$1\"' EXIT\n{command.text}"
        with self._shell(script, subprocess.STDOUT if command.fails else subprocess.PIPE) as shell:
            try:
                output, errors = shell.communicate(timeout=timeout)
            except subprocess.TimeoutExpired:
                raise Failure(f"`{command.text}` did not end within {timeout} s") from None
        self.transcript += f"$ {command.text}  # {time.monotonic() - began:.1f} s\n{errors or ''}{output}"
        if (shell.returncode != 0) != command.fails:
            raise Failure(f"`{command.text}` unexpectedly exited with status {shell.returncode}")
        command.check_output(output)
        self._variables = dict(entry.split("=", 1) for entry in self._saved_variables.read_text().split("\0")[:-1])
