"""Headless chromium, driven over the pipe of its developer tools: each message is JSON and ends with a zero byte."""

import contextlib
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

_FLAGS = (
    "--headless=new --no-sandbox --disable-gpu --remote-debugging-pipe --no-first-run "
    "--disable-background-networking --disable-sync --disable-component-update"
)
_LIFETIME_SECONDS = 300


class Browser:
    """A browser with one page."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdin is not None and process.stdout is not None
        self._input = process.stdin
        self._output = process.stdout
        self._unread = b""
        self._calls = 0
        self._is_loaded = False
        self._session: dict[str, str] = {}
        page = self._call("Target.createTarget", url="about:blank")
        self._session = self._call("Target.attachToTarget", **page, flatten=True)
        self._call("Page.enable")

    def open(self, address: str) -> str:
        """Returns the page's text."""
        self._is_loaded = False
        self._call("Page.navigate", url=address)
        return self._text_when_loaded()

    def follow(self, selector: str) -> str:
        """Clicks a link or button, and returns the text of the next page."""
        self._is_loaded = False
        self.click(selector)
        return self._text_when_loaded()

    def click(self, selector: str) -> None:
        self._evaluate(f"{_element(selector)}.click()")

    def fill(self, **fields: str) -> None:
        for name, value in fields.items():
            self._evaluate(f"{_element(f'[name={name}]')}.value = {json.dumps(value)}")

    def value_of(self, name: str) -> Any:
        return self._evaluate(f"{_element(f'[name={name}]')}.value")

    def texts(self, selector: str) -> list[str]:
        return list(self._evaluate(f"[...document.querySelectorAll({json.dumps(selector)})].map(it => it.innerText)"))

    def has(self, selector: str) -> bool:
        return bool(self._evaluate(f"{_element(selector)} !== null"))

    def _text_when_loaded(self) -> str:
        while not self._is_loaded:
            self._receive()
        return str(self._evaluate("document.body.textContent"))

    def _evaluate(self, expression: str) -> Any:
        answer = self._call("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in answer, (expression, answer)
        return answer["result"].get("value")

    def _call(self, method: str, **parameters: object) -> Any:
        self._calls += 1
        message = {"id": self._calls, "method": method, "params": parameters, **self._session}
        self._input.write(json.dumps(message).encode() + b"\0")
        while (answer := self._receive()).get("id") != self._calls:
            pass
        assert "error" not in answer, (method, answer)
        return answer["result"]

    def _receive(self) -> Any:
        while b"\0" not in self._unread:
            chunk = self._output.read(1 << 16)
            assert chunk, "the browser has ended"
            self._unread += chunk
        text, _, self._unread = self._unread.partition(b"\0")
        message = json.loads(text)
        self._is_loaded |= message.get("method") == "Page.loadEventFired"
        return message


@contextlib.contextmanager
def chromium(profile: Path) -> Iterator[Browser]:
    if shutil.which("chromium") is None:
        (pytest.fail if "CI" in os.environ else pytest.skip)("the Debian package chromium is not installed")
    # It reads messages from its file 3 and writes them to 4. The time limit ends a wait for a page that never loads.
    script = f'exec timeout {_LIFETIME_SECONDS} chromium {_FLAGS} --user-data-dir="$1" 3<&0 4>&1 </dev/null >/dev/null'
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
    with subprocess.Popen(["sh", "-c", script, "sh", profile], bufsize=0, **pipes) as process:
        try:
            yield Browser(process)
        finally:
            process.terminate()


def _element(selector: str) -> str:
    return f"document.querySelector({json.dumps(selector)})"
