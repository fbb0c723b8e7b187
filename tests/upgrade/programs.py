"""Upgrades the programs of the previous release, as the pages in programs/ describe. README.md has their format.

The modules `page`, `run` and `terminal` are the tutorial runner in .ci/tutorials, which has to be in PYTHONPATH.
WALTZ_TEST_PREVIOUS_PROGRAM has to name the `waltz` of the previous release.
"""

import argparse
import contextlib
import os
import re
import shlex
import signal
import sys
import tempfile
import threading
import tomllib
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import run
from changelog import breaking_changes, check_quotations
from page import Command, Failure, steps

from waltz_testkit.postgres import Postgres

ROOT = Path(__file__).resolve().parents[2]
PAGES = ROOT / "tests/upgrade/programs"


@contextlib.contextmanager
def provider(requests: Path) -> Iterator[str]:
    """Stands in for a provider of mail or payments, and yields its URL.

    It appends a line to `requests` for each request: the idempotency key and the body.
    """

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"])).decode()
            with requests.open("a") as file:
                print(self.headers["Idempotency-Key"], body, file=file)
            self.send_response_only(200)
            self.end_headers()

    requests.touch()
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()


def with_tutorial(page: str, old_packages: Path) -> str:
    """Replaces the comment that names a tutorial of the previous release with the text of that tutorial."""

    def text_of(comment: re.Match[str]) -> str:
        text = (Path(os.environ["OLD_SOURCES"]) / comment["file"]).read_text()
        for phrase in comment["start"], comment["end"]:
            if phrase and phrase not in text:
                raise Failure(f'{comment["file"]} does not say "{phrase}"')
        text = text[text.index(comment["start"] or "") : text.index(comment["end"])]
        text = text.replace("/path/to/packages", shlex.quote(str(old_packages)))
        # The tutorial's headings must not end its background processes.
        return text.replace("\n## ", "\n### ")

    return re.sub(r'<!-- follow (?P<file>\S+)(?: from "(?P<start>.+)")? up to "(?P<end>.+)" -->', text_of, page)


def version_of(sources: Path) -> str:
    version: str = tomllib.loads((sources / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    return version


def follow(name: str, old_packages: Path, work: Path) -> None:
    page = (PAGES / f"{name}.md").read_text()
    check_quotations(page, breaking_changes((ROOT / "CHANGELOG.md").read_text()))
    page = re.sub(r"\b8000\b", str(run.free_port()), with_tutorial(page, old_packages))
    if name.startswith("rust"):
        terminal = run.terminal_with_rust(work, Path(os.environ["WALTZ_TEST_PREVIOUS_PROGRAM"]))
    else:
        terminal = run.terminal_without_rust(work)
    try:
        # The node keeps its address when it restarts.
        terminal.follow([Command(f"export WALTZ_NODE__LISTEN=127.0.0.1:{run.free_port()}", "", fails=False)])
        for section in page.split("\n## ")[1:]:
            terminal.follow(list(steps(section)))
    finally:
        print(terminal.transcript, flush=True)


def main() -> None:
    names = sorted(page.stem for page in PAGES.glob("*.md"))
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old_sources", type=Path, help="a checkout of the previous release")
    parser.add_argument("old_packages", type=Path, help="made by deploy/packages/build.sh of the previous release")
    parser.add_argument("new_packages", type=Path, help="made by deploy/packages/build.sh")
    parser.add_argument("programs", nargs="*", choices=names, help="by default, all of them")
    arguments = parser.parse_args()
    old_packages = arguments.old_packages.resolve(strict=True)
    # The exception stops the servers and removes the folders.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    failures = []
    for name in arguments.programs or names:
        print(f"\n== {name}", flush=True)
        with (
            tempfile.TemporaryDirectory(prefix="waltz-upgrade-") as work,
            contextlib.closing(Postgres(has_tcp=True, is_durable=True)) as postgres,
            provider(Path(work, "requests")) as provider_url,
        ):
            # The terminal inherits these variables.
            os.environ.update(
                OLD_SOURCES=str(arguments.old_sources.resolve(strict=True)),
                OLD_PACKAGES=str(old_packages),
                OLD_VERSION=version_of(arguments.old_sources),
                NEW_VERSION=version_of(ROOT),
                NEW_SOURCES=str(ROOT),
                NEW_PACKAGES=str(arguments.new_packages.resolve(strict=True)),
                PGHOST=postgres.host,
                PGPORT=str(postgres.port),
                PGUSER="waltz",
                PROVIDER_URL=provider_url,
                PROVIDER_REQUESTS=f"{work}/requests",
                # Compiling all modules of a framework takes longer than importing the few that a program uses.
                PIP_COMPILE="0",
            )
            try:
                follow(name, old_packages, Path(work))
            except Failure as failure:
                failures.append(f"error: {name}: {failure}")
    if failures:
        sys.exit("\n".join(failures))
    print("all programs were upgraded")


if __name__ == "__main__":
    main()
