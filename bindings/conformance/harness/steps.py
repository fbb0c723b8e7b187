"""The data of a transaction is a script: each line is a step that tells the consumer's `apply` what to do."""

from dataclasses import dataclass, replace
from pathlib import Path


class Switch:
    """A file whose existence all consumer processes can see. It starts in the "on" position."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.touch()

    def turn_off(self) -> None:
        self.path.unlink(missing_ok=True)


@dataclass(frozen=True)
class Step:
    """One line of a script. README.md lists the verbs."""

    verb: str
    argument: str = ""
    on_error: str = "raise"
    switch: str = ""

    def swallowed(self) -> Step:
        """The application catches the step's error and continues."""
        return replace(self, on_error="swallow")

    def only_while(self, switch: Switch) -> Step:
        """The step is skipped once the switch is off, as if a bug had been fixed."""
        return replace(self, switch=str(switch.path))

    def __str__(self) -> str:
        return "\t".join([self.verb, self.argument, self.on_error, self.switch])


def insert(note: str) -> Step:
    return Step("insert", note)


def comment(text: str) -> Step:
    """A step that only shows in the log. It is always skipped, because its switch can't exist."""
    return Step("comment", text, switch="/dev/null/off")


def sql(statement: str) -> Step:
    return Step("sql", statement)


def wait(gate: Switch) -> Step:
    """Pauses `apply`, inside its database transaction, until the gate is turned off."""
    return Step("wait", str(gate.path))
