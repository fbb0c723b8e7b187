"""Prints Rust declarations of the module `http` of a test program, and of the modules that it uses.

Usage: modules.py FOLDER_OF_THE_TEST_PROGRAM
"""

import re
import sys
from pathlib import Path


def main(folder: Path) -> None:
    declared = re.findall(r'#\[path = "(.+)"\]\nmod (\w+);', (folder / "main.rs").read_text())
    paths = {path.stem: path for path in folder.glob("*.rs")}
    paths |= {path.parent.name: path for path in folder.glob("*/mod.rs")}
    paths |= {name: folder / path for path, name in declared}
    needed = ["http"]
    for name in needed:
        path = paths[name]
        print(f'#[path = "{path}"]\nmod {name};')
        for file in path.parent.rglob("*.rs") if path.name == "mod.rs" else [path]:
            needed += sorted(set(re.findall(r"\bcrate::(\w+)", file.read_text())) - set(needed))


main(Path(sys.argv[1]))
