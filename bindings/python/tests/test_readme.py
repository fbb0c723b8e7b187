"""Runs the Python program of the top-level README.md against a real node."""

import re
from pathlib import Path

README = Path(__file__).parents[3] / "README.md"
ADDRESS = "127.0.0.1:7400"


def test_the_readme_program_sells_the_seat_once(node, run_program):
    [source] = re.findall(r"```python\n(.*?)```", README.read_text(encoding="utf-8"), re.DOTALL)
    assert ADDRESS in source, "the program can't be redirected to the test's node"
    outputs = [run_program(source.replace(ADDRESS, node))[0] for _ in range(2)]
    assert outputs == ["sold to Ada\n", "already sold to Ada\n"]
