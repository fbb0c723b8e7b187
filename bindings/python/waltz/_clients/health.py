"""A client's connection state and lag."""

from dataclasses import dataclass, field
from typing import Any, Literal


@dataclass(frozen=True)
class PartitionHealth:
    """The state of one mounted partition. Marks and lag are `None` while they are unknown."""

    state: Literal["mounting", "ready", "stalled", "ended"]
    """`mounting`: finding the server or catching up. `stalled`: `apply` fails or hangs. `ended`: the feed stopped."""
    applied: int | None
    """The mark that this client has applied."""
    end: int | None
    """The newest transaction that this client knows of."""
    lag: int | None
    """How many transactions up to `end` are not applied yet."""
    problem: str | None
    """Why the partition is not ready."""


@dataclass(frozen=True)
class Health:
    """A snapshot of a client's connection, partitions and workers. Its truth value is `healthy`."""

    healthy: bool
    """The client is connected, all its partitions are ready, and none of its workers has a problem."""
    connected: bool
    """At least one node answers."""
    problem: str | None
    """Why the client is not healthy."""
    partitions: dict[int, PartitionHealth]
    workers: dict[str, str] = field(default_factory=dict)
    """The workers that have a problem in this process, such as handlers that still run after their timeout."""

    def __bool__(self) -> bool:
        return self.healthy


def health_of(reply: list[Any]) -> Health:
    healthy, connected, problem, partitions, workers, *_ = reply
    states = {one[0]: PartitionHealth(*one[1:6]) for one in partitions}
    return Health(bool(healthy), bool(connected), problem, states, dict(workers))
