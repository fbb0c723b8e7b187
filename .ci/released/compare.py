"""Compares the results of earlier releases' tests with the list of expected failures.

Usage: compare.py LIST FOLDER...

Each folder is named RELEASE/SUITE, and has JUnit reports or the output of a Rust test program.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree


def listed_failures(path: Path) -> Iterator[tuple[str, str, str]]:
    """Yields the release, the suite and the name of each listed test."""
    for paragraph in path.read_text().split("\n\n"):
        lines = [line for line in paragraph.splitlines() if line and not line.startswith("#")]
        if lines and not lines[-1].startswith(" "):
            sys.exit(f"{path}: say in an indented line which wrong result this test had pinned: {lines[-1]}")
        for line in lines:
            if not line.startswith(" "):
                releases, suite, name = line.split(" ", 2)
                yield from ((release, suite, name) for release in releases.split(","))


def results(folder: Path) -> Iterator[tuple[str, str]]:
    """Yields each test's name, and "ok", "FAILED" or "ignored"."""
    for report in folder.glob("TEST-*.xml"):
        for case in ElementTree.parse(report).iter("testcase"):
            tags = {child.tag for child in case}
            result = "FAILED" if tags & {"failure", "error"} else "ignored" if "skipped" in tags else "ok"
            yield f"{case.get('classname')}.{case.get('name')}", result
    for report in folder.glob("libtest.txt"):
        # A program that has crashed prints no summary, and its results are incomplete.
        if "\ntest result: " in (output := report.read_text()):
            yield from re.findall(r"^test (\S+).* \.\.\. (ok|FAILED|ignored)", output, re.MULTILINE)


def problems_of(folder: Path, listed: set[str]) -> list[str]:
    found = list(results(folder))
    passed, failed, skipped = (
        {name for name, result in found if result == kind} for kind in ("ok", "FAILED", "ignored")
    )
    print(f"{folder.parent.name} {folder.name}: {len(passed)} passed, {len(failed)} failed, {len(skipped)} skipped")
    if not passed:
        return ["has not run, or has passed no test"]
    unlisted = [f"{name} fails, and is not listed" for name in sorted(failed - listed)]
    return unlisted + [f"{name} is listed, but does not fail" for name in sorted(listed - failed)]


def main(list_path: Path, *folders: Path) -> None:
    listed = list(listed_failures(list_path))
    problems = []
    for folder in folders:
        run = folder.parent.name, folder.name
        names = {name for release, suite, name in listed if (release, suite) == run}
        problems += [" ".join([*run, problem]) for problem in problems_of(folder, names)]
    if problems:
        sys.exit("\n".join([*problems, f"Fix the code, or update {list_path} if a test had pinned a wrong result."]))


main(*map(Path, sys.argv[1:]))
