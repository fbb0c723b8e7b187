"""The name `waltz` on PyPI belongs to an unrelated package, so no text may lead a reader to install it from there."""

import subprocess

import pytest
from run import ROOT

NAME = r"waltz([-_]server)?(?![\w/.-])"


@pytest.mark.parametrize(
    ("pattern", "files"),
    [
        (r"\bwaltz\[[a-z]", "*"),
        (rf"\b(pip[3x]? install|(uv|poetry|pdm) add)(?!.*--no-index)( [^ `&;|]+)* ['\"]?{NAME}", "*"),
        (rf"^{NAME}", "*requirements*.txt"),
        (rf"(^ +|\[|, )\"{NAME}", "*pyproject.toml"),
    ],
)
def test_no_file_asks_for_the_package_by_name(pattern: str, files: str) -> None:
    search = subprocess.run(["git", "grep", "-nIP", pattern, "--", files], cwd=ROOT, capture_output=True, text=True)
    assert search.returncode == 1, f"name a wheel or a folder instead:\n{search.stdout}{search.stderr}"
