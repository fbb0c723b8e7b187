"""Points the service at SQLite files before the tests import it, and serves the payment provider."""

import os
import threading
from collections.abc import Iterator
from tempfile import TemporaryDirectory

import pytest

from .provider import Provider

folder = TemporaryDirectory()
os.environ["DATABASE_URL"] = f"sqlite:///{folder.name}/rows"
os.environ["KEYS_URL"] = f"sqlite:///{folder.name}/keys"


def pytest_unconfigure() -> None:
    folder.cleanup()


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Iterator[Provider]:
    with Provider() as server:
        monkeypatch.setenv("PROVIDER_URL", server.url)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()
