"""Checks that instances of the previous release and of this one can share a database. `.ci/release sharing` runs it.

Each release runs its own transfer service of `compare.py`, without and with trials, and is killed in turn.
The accounts must then equal those of a rebuild, which they don't if a transfer was skipped or applied twice.
"""

import argparse
import sys
import tempfile
from pathlib import Path

from instance import ACCOUNTS, CALLERS, Service
from machine import Postgres, cluster
from psycopg_service import rebuild
from stacks import HERE, open_service, run, started


def share(service: Service, survivor: list[str], victim: list[str]) -> None:
    """Runs the service in the instances that these two commands start."""
    with started(survivor) as staying:
        open_service([staying], service)
        with started(victim) as leaving:
            open_service([leaving], service)
            for payers in ACCOUNTS, 1:
                print(f"{payers} payers: {run([staying, leaving], service, CALLERS, payers, 3).rate:,.0f}/s")
            # The victim is still under this load when it is killed.
            leaving.send("run", service.name, CALLERS, ACCOUNTS, 60)
            run([staying], service, CALLERS, ACCOUNTS, 1)
        print(f"after the kill: {run([staying], service, CALLERS, ACCOUNTS, 2).rate:,.0f}/s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("previous", type=Path, help="a folder with the previous release's package `waltz`")
    parser.add_argument("previous_service", type=Path, help="the previous release's `psycopg_service.py`")
    given = parser.parse_args()
    if not (given.previous / "waltz").is_dir():
        sys.exit(f"{given.previous} has no package `waltz`")
    with (
        tempfile.TemporaryDirectory() as folder,
        Postgres() as postgres,
        cluster(given.program, Path(folder), partitions=1) as nodes,
    ):
        for database in "copy", "rebuilt":
            postgres.create(database)
        new = [sys.executable, str(HERE / "psycopg_service.py"), nodes]
        old = ["env", f"PYTHONPATH={given.previous}", sys.executable, str(given.previous_service), nodes]
        for kind in "waltz", "trials":
            service = Service("bank", kind, postgres.port, "copy", partition=0)
            share(service, old, new)
            share(service, new, old)
        rebuild(nodes, 0, postgres.port, together=True)
        if postgres.accounts("copy") != postgres.accounts("rebuilt"):
            sys.exit("the shared database differs from a rebuild")


if __name__ == "__main__":
    main()
