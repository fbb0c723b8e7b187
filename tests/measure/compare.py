"""Measures the clients of Rust, Java and Python by turns, on three nodes that it starts.

After `bindings/test build` and `cargo build --release`, run it with `bindings/target/venv/bin/python`.
"""

import argparse
import contextlib
import json
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from waltz_testkit.nodes import three_nodes

HERE = Path(__file__).resolve().parent
BUILT = HERE.parents[1] / "bindings/target"
CLASSES = f"{BUILT}/dist/*:{BUILT}/measure"
RECORDS = 1_000_000


def run(*command: object) -> str:
    return subprocess.run([str(word) for word in command], check=True, stdout=subprocess.PIPE, text=True).stdout


@contextlib.contextmanager
def cluster(program: Path, folder: str) -> Iterator[str]:
    """Yields the address of the first of three nodes."""
    with three_nodes(program, folder, "--partitions=1") as nodes:
        yield nodes[0].address


def one_round(program: Path, server: str, load: list[object]) -> dict[str, float]:
    """The rates of all clients, on one log."""
    if load == ["read"]:
        bench, rate = ["feed", f"--records={RECORDS}", "--in-flight=1000", "--duration=2s"], "records_per_second"
    else:
        bench, rate = ["append", f"--in-flight={load[0]}", f"--duration={load[1]}s"], "committed_per_second"
    rust = json.loads(run(program, "bench", *bench, f"--server={server}", "--json"))
    java = ["java", "--enable-native-access=ALL-UNNAMED", "-cp", CLASSES, "Measure"]
    python = [sys.executable, HERE / "measure.py"]
    others = {"Java": java, "Python": [*python, "threads"], "asyncio": [*python, "asyncio"]}
    rates = {name: float(run(*command, server, "default", *load)) for name, command in others.items()}
    return {"Rust": rust[rate], **rates}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=HERE / "../../target/release/waltz")
    parser.add_argument("--data", default=".", help="where the nodes keep their data")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3)
    given = parser.parse_args()
    run("javac", "-cp", CLASSES, "-d", BUILT / "measure", HERE / "Measure.java")
    for load in [[1, given.seconds], [64, given.seconds], [1000, given.seconds], ["read"]]:
        rounds = []
        for _ in range(given.rounds):
            with tempfile.TemporaryDirectory(dir=given.data) as folder, cluster(given.program, folder) as server:
                rounds.append(one_round(given.program, server, load))
        cells = []
        for name in rounds[0]:
            share = statistics.median(one[name] / one["Rust"] for one in rounds)
            cells.append(f"{name} {statistics.median(one[name] for one in rounds):,.0f}/s ({share:.0%})")
        print(f"{load[0]:>5}: {', '.join(cells)}", flush=True)


if __name__ == "__main__":
    main()
