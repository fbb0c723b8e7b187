"""Checks that instances of the previous release and of this one can share a database. `.ci/release sharing` runs it.

Both releases run the transfer service of `compare.py`, and each is killed in turn. The accounts must then equal those
of a rebuild, which they don't if a transfer was skipped or applied twice.
"""

import argparse
import sys
import tempfile
from pathlib import Path

from compare import ACCOUNTS, CALLERS, HERE, run, started
from machine import Postgres, cluster
from psycopg_service import rebuild


def share(survivor: list[str], victim: list[str]) -> None:
    with started(survivor) as staying:
        with started(victim) as leaving:
            for payers in ACCOUNTS, 1:
                print(f"{payers} payers: {run([staying, leaving], 'waltz', CALLERS, payers, 3).rate:,.0f}/s")
            # The victim is still under this load when it is killed.
            print("waltz", CALLERS, ACCOUNTS, 60, file=leaving.stdin, flush=True)
            run([staying], "waltz", CALLERS, ACCOUNTS, 1)
        print(f"after the kill: {run([staying], 'waltz', CALLERS, ACCOUNTS, 2).rate:,.0f}/s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("previous", type=Path, help="a folder with the previous release's package `waltz`")
    given = parser.parse_args()
    if not (given.previous / "waltz").is_dir():
        sys.exit(f"{given.previous} has no package `waltz`")
    with (
        tempfile.TemporaryDirectory() as folder,
        Postgres.start(Path(folder)) as postgres,
        cluster(given.program, Path(folder), partitions=2) as nodes,
    ):
        for database in "copy", "bare", "rebuilt":
            postgres.create(database, ACCOUNTS)
        new = [sys.executable, str(HERE / "psycopg_service.py"), nodes, "0", str(postgres.port)]
        old = ["env", f"PYTHONPATH={given.previous}", *new]
        share(old, new)
        share(new, old)
        rebuild(nodes, 0, postgres.port, together=True)
        if postgres.accounts("copy") != postgres.accounts("rebuilt"):
            sys.exit("the shared database differs from a rebuild")


if __name__ == "__main__":
    main()
