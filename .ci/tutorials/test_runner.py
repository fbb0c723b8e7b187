"""Tests that the runner notices a tutorial that is wrong."""

from pathlib import Path

import pytest
from page import Failure, steps
from run import terminal_without_rust

FILE = "Save `a/b.txt`:\n\n```text\none\ntwo\n```\n"


def console(body: str, introduction: str = "Run:") -> str:
    return f"{introduction}\n```console\n{body}\n```\n"


def test_files_edits_variables_and_the_folder_carry_over(tmp_path: Path) -> None:
    edit = "Edit `a/b.txt`:\n```diff\n one\n-two\n+three\n```\n"
    commands = console("$ cd a\n$ export NAME=b.txt\n$ cat $NAME\none\nth...")
    terminal_without_rust(tmp_path).follow(steps(FILE + edit + commands))


def test_a_background_command_runs_beside_the_later_ones(tmp_path: Path) -> None:
    commands = console("$ mkfifo pipe\n$ echo one >pipe &\n$ cat pipe\none")
    terminal_without_rust(tmp_path).follow(steps(commands))


@pytest.mark.parametrize(
    ("page", "message"),
    [
        (console("$ echo one two\none"), "printed something else"),
        (console("$ false"), "status 1"),
        (console("$ true", "<!-- fails -->"), "status 0"),
        (console("$ cargo --version"), "status 127"),
        (console("$ true &\nready"), "address of a node"),
        (FILE + "Edit `a/b.txt`:\n```diff\n-three\n```\n", "exactly once"),
        ("Run:\n```sh\ntrue\n```\n", "neither a command nor a named file"),
        (FILE + "- Run:\n  ```console\n  $ true\n  ```\n", "unindented"),
    ],
)
def test_a_wrong_page_fails(tmp_path: Path, page: str, message: str) -> None:
    with pytest.raises(Failure, match=message):
        terminal_without_rust(tmp_path).follow(steps(page))
