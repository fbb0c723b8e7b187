"""Runs one tutorial from its text, in a temporary folder outside the checkout. page.py describes the format."""

import argparse
import os
import re
import shlex
import signal
import socket
import sys
import tempfile
from pathlib import Path

from page import Failure, steps
from terminal import Terminal

ROOT = Path(__file__).resolve().parents[2]
RUST_PROGRAMS = {"cargo", "rustc", "rustup"}


def without(names: set[str], folder: Path, work: Path) -> Path:
    """Returns a new folder that links to all entries of `folder` except `names`."""
    links = Path(tempfile.mkdtemp(dir=work))
    for entry in folder.glob("*"):
        if entry.name not in names:
            (links / entry.name).symlink_to(entry)
    return links


def path_without(programs: set[str], work: Path) -> str:
    return os.pathsep.join(
        str(without(programs, folder, work) if any(os.path.exists(folder / name) for name in programs) else folder)
        for folder in map(Path, os.get_exec_path())
    )


def inherited_variables() -> dict[str, str]:
    hidden = ("WALTZ_", "PYTHON", "CLASSPATH", "VIRTUAL_ENV", "CARGO_TARGET_DIR", "RUST_BACKTRACE")
    return {name: value for name, value in os.environ.items() if not name.startswith(hidden)}


def terminal_without_rust(work: Path) -> Terminal:
    variables = inherited_variables() | {"PATH": path_without(RUST_PROGRAMS | {"waltz"}, work)}
    # Maven would prefer a client in its local repository to the one in the packages.
    repository = without({"waltz"}, Path.home() / ".m2/repository", work)
    variables["MAVEN_OPTS"] = f"{os.getenv('MAVEN_OPTS', '')} -Dmaven.repo.local={repository}"
    # These flags save processor time in short runs.
    variables["JAVA_TOOL_OPTIONS"] = f"{os.getenv('JAVA_TOOL_OPTIONS', '')} -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
    return Terminal(work, variables)


def terminal_with_rust(work: Path, program: Path | None) -> Terminal:
    variables = inherited_variables()
    variables |= {"PATH": f"{work}/bin:{path_without({'waltz'}, work)}", "CARGO_INSTALL_ROOT": str(work)}
    variables |= {"CARGO_TARGET_DIR": str(ROOT / "target/tutorial"), "CARGO_PROFILE_DEV_DEBUG": "false"}
    if not program:
        return Terminal(work, variables)
    (work / "bin").mkdir()
    (work / "bin/waltz").symlink_to(program.resolve(strict=True))
    return Terminal(work, variables, 'cargo() { [ "$1" = install ] || command cargo "$@"; }')


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
    return port


def terminal_with_simulator(work: Path, program: Path) -> Terminal:
    """Returns a terminal in which an existing build takes the place of the page's `cargo build`."""
    link = f"mkdir -p target/seeds && ln -s {shlex.quote(str(program.resolve(strict=True)))} target/seeds/waltz-sim"
    return Terminal(work, inherited_variables(), f'cargo() {{ [ "$1" = build ] && {link}; }}')


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    languages = parser.add_subparsers(dest="language", required=True)
    for language in ("python", "java", "sql", "django", "spring"):
        languages.add_parser(language).add_argument("packages", type=Path, help="made by deploy/packages/build.sh")
    rust = languages.add_parser("rust")
    rust.add_argument("git", metavar="URL", help="the repository from which the tutorial takes the crates")
    rust.add_argument("--program", type=Path, help="a build of `waltz` that takes the place of `cargo install`")
    simulator = languages.add_parser("simulator", help="the session in docs/trust.md")
    simulator.add_argument("program", type=Path, help="a build of `waltz-sim` that takes the place of `cargo build`")
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    # The exception stops the node and removes the folder.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    name = "docs/trust.md" if arguments.language == "simulator" else f"docs/tutorial-{arguments.language}.md"
    page = (ROOT / name).read_text()
    with tempfile.TemporaryDirectory(prefix="waltz-tutorial-") as work:
        if arguments.language == "rust":
            page = page.replace("--git URL", f"--git {shlex.quote(arguments.git)}")
            terminal = terminal_with_rust(Path(work), arguments.program)
        elif arguments.language == "simulator":
            terminal = terminal_with_simulator(Path(work), arguments.program)
        else:
            page = page.replace("/path/to/packages", shlex.quote(str(arguments.packages.resolve(strict=True))))
            # The port of a tutorial's web server may be in use on this machine.
            page = re.sub(r"\b8000\b", str(free_port()), page)
            terminal = terminal_without_rust(Path(work))
        try:
            terminal.follow(list(steps(page)))
        except Failure as failure:
            sys.exit(f"error: {name}: {failure}")
        finally:
            print(terminal.transcript, flush=True)
    print(f"{name} has passed")


if __name__ == "__main__":
    main()
