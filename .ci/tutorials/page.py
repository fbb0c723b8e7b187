"""Reads the steps of a tutorial from its Markdown. Every code block is a step, so none can go untested.

- A `console` block has commands, each after `$ ` and followed by its output. In the output, `...` stands for any text.
  If no output is shown, only the exit status counts.
- After the line `<!-- fails -->`, the block's commands must fail, and their output includes stderr.
- A command that ends with `&` runs in the background until the tutorial ends. If it shows output, it starts the node.
- Any other block follows a file name in backticks and a colon. A `diff` block edits that file, and others create it.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass


class Failure(Exception):
    """A tutorial is malformed, or does not do what it says."""


@dataclass(frozen=True)
class Command:
    text: str
    output: str
    fails: bool

    def check_output(self, printed: str) -> None:
        pattern = ".*".join(re.escape(part.strip()) for part in self.output.split("..."))
        if self.output and not re.fullmatch(pattern, printed.strip(), re.DOTALL):
            raise Failure(f"`{self.text}` printed something else than the page, which shows:\n{self.output}")


@dataclass(frozen=True)
class NewFile:
    path: str
    text: str


@dataclass(frozen=True)
class Edit:
    path: str
    diff: str

    def apply(self, text: str) -> str:
        lines = self.diff.splitlines(keepends=True)
        old, new = ("".join(line[1:] for line in lines if line[0] != sign) for sign in "+-")
        if text.count(old) != 1:
            raise Failure(f"{self.path} must contain these lines exactly once:\n{old}")
        return text.replace(old, new)


Step = Command | NewFile | Edit


def steps(page: str) -> Iterator[Step]:
    blocks = re.findall(r"^(.+)\n+```(\w*)\n((?:.*\n)*?)```$", page, re.MULTILINE)
    if not blocks or 2 * len(blocks) != page.count("```"):
        raise Failure("the page needs code blocks, each unindented and after a line of text")
    for introduction, language, body in blocks:
        if language == "console" and body.startswith("$ "):
            for entry in re.split(r"^\$ ", body, flags=re.MULTILINE)[1:]:
                text, output = entry.split("\n", 1)
                yield Command(text, output, fails=introduction == "<!-- fails -->")
        elif language != "console" and (name := re.search(r"`(\w[\w/]*\.\w+)`:$", introduction)):
            yield Edit(name[1], body) if language == "diff" else NewFile(name[1], body)
        else:
            raise Failure(f"the block after {introduction!r} is neither a command nor a named file")
