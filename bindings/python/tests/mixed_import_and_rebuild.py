"""Checks that this release continues an import and a rebuild that the previous release's Python package has begun.

Usage: mixed_import_and_rebuild.py WALTZ_PROGRAM DIRECTORY_WITH_THE_PREVIOUS_PACKAGE
"""

import contextlib
import os
import signal
import sqlite3
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import waltz
from waltz_testkit.nodes import Node

PEOPLE = [(id, f"person {id}") for id in range(600)]
BEGUN = 250
INSERT = "INSERT INTO people VALUES (?, ?)"


def apply(transaction: waltz.Transaction, statements: waltz.Statements) -> None:
    statements.execute(INSERT, (transaction.header, transaction.data.decode()))


def database(file: Path, *skip_imports: str) -> waltz.Database:
    events = ["registered", "(none)"]
    return waltz.Database(lambda: sqlite3.connect(file), apply, events=events, skip_imports=skip_imports)


def rows(count: int) -> Iterator[waltz.Row]:
    """The first run reaches only two partitions."""
    for id, name in PEOPLE[:count]:
        yield waltz.Row(id, name, partition=id // 150, event="registered", header=id, time=datetime(2020, 1, 1))


def begin(server: str, folder: Path) -> None:
    """Runs with the previous package, and is killed while its service and its rebuild are running."""
    assert Path(waltz.__file__).is_relative_to(os.environ["PYTHONPATH"]), waltz.__file__
    service = waltz.connect(server, callbacks=database(folder / "serving", "people"))
    service.import_rows("people", rows(BEGUN))
    service.append(0, "live", header=1000)
    service.flush()
    rebuild = waltz.rebuild("v2", database(folder / "copy"), server)
    next(progress for progress in rebuild if progress.caught_up)
    signal.raise_signal(signal.SIGKILL)


def go_on(server: str, folder: Path) -> None:
    # The service is still down, so only its marks show that it has been skipping the import.
    with waltz.connect(server) as importer:
        total = importer.import_rows("people", rows(len(PEOPLE)))
        assert total == (len(PEOPLE), len(PEOPLE) - BEGUN, len(PEOPLE)), total
        assert len(importer.consumer_positions("rebuild.v2")) == 4
    serving = database(folder / "serving", "people")
    with waltz.connect(server, callbacks=serving) as service:
        service.append(3, "live", header=1001)
        service.flush()
        with waltz.rebuild("v2", database(folder / "copy"), server) as rebuild:
            next(progress for progress in rebuild if progress.caught_up)
            comparison = rebuild.compare(serving)
    assert comparison.equal and comparison.rows == len(PEOPLE) + 2, comparison
    print(comparison)


def check(program: str, previous: Path, folder: Path) -> None:
    for name, people in ("serving", PEOPLE), ("copy", []):
        with contextlib.closing(sqlite3.connect(folder / name)) as connection, connection:
            connection.execute("CREATE TABLE people (id INT PRIMARY KEY, name TEXT)")
            connection.executemany(INSERT, people)
    with Node(program, folder, "--partitions=4") as node:
        phase = [sys.executable, __file__, node.address, str(folder)]
        old = os.environ | {"PYTHONPATH": str(previous)}
        begun = subprocess.run([*phase, "begin"], env=old, timeout=120, check=False)
        assert begun.returncode == -signal.SIGKILL, "the previous release has failed"
        subprocess.run([*phase, "go-on"], timeout=120, check=True)


if __name__ == "__main__":
    match sys.argv[1:]:
        case [address, place, "begin"]:
            begin(address, Path(place))
        case [address, place, "go-on"]:
            go_on(address, Path(place))
        case [node_program, package]:
            with tempfile.TemporaryDirectory() as place:
                check(node_program, Path(package).resolve(), Path(place))
        case _:
            sys.exit(__doc__)
