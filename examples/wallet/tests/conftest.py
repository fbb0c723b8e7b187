"""Points the service at SQLite files, before the tests import it."""

import os
from tempfile import TemporaryDirectory

folder = TemporaryDirectory()
os.environ["DATABASE_URL"] = f"sqlite+aiosqlite:///{folder.name}/wallet"
os.environ["KEYS_URL"] = f"sqlite:///{folder.name}/keys"


def pytest_unconfigure() -> None:
    folder.cleanup()
