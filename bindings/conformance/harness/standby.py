"""A PostgreSQL hot standby. Only a real one gives the errors that an application sees after a failover."""

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from .waiting import TIMEOUT, until


class Standby:
    """Streams from the primary, and listens on a Unix socket."""

    def __init__(self, programs: Path, primary_url: str) -> None:
        self._folder = Path(tempfile.mkdtemp(prefix="waltz-standby-"))
        self.socket = str(self._folder / ".s.PGSQL.5432")
        # PostgreSQL refuses to run as root.
        user = "nobody" if os.getuid() == 0 else None
        if user:
            shutil.chown(self._folder, user)
        data, log = self._folder / "data", self._folder / "log"
        backup = ["--dbname", primary_url, "--checkpoint=fast", "--write-recovery-conf", "--no-sync"]
        subprocess.run([programs / "pg_basebackup", "-D", data, *backup], user=user, cwd="/", check=True)
        # A standby does not start with fewer connection slots than its primary has.
        settings = ["--port=5432", "--listen_addresses=", "--max_connections=500", "--fsync=off"]
        with log.open("w") as output:
            self._process = subprocess.Popen(
                [programs / "postgres", "-D", data, "-k", self._folder, *settings], user=user, cwd="/", stderr=output
            )
        until(lambda: "ready to accept" in log.read_text() or self._process.poll() is not None, "the standby to start")
        assert self._process.poll() is None, log.read_text()

    def close(self) -> None:
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait(TIMEOUT)
        shutil.rmtree(self._folder)
