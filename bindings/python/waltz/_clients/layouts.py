"""Keeps keys in their partitions when a log gets more partitions."""

from collections.abc import Iterable
from uuid import UUID

from .._native import library
from .._values import Data, key_of


class Layouts:
    """Every number of partitions that an application has used, oldest first, such as `Layouts([4, 16])`.

    A layout is an index into this list. Store `newest` with each new key, and find the key with it from then on. All
    instances need the same list, which may only grow at its end.
    """

    def __init__(self, partitions: Iterable[int]) -> None:
        self._partitions = tuple(partitions)
        self.newest: int = library.ask("newest_layout", self._partitions)
        """The layout that new keys are created under."""

    def partition(self, layout: int, key: Data | UUID) -> int:
        """Returns the partition of a key that was created under `layout`. An unknown layout raises `ValueError`."""
        partition: int = library.ask("layout_partition", self._partitions, layout, key_of(key))
        return partition

    def candidates(self, key: Data | UUID) -> list[int]:
        """Returns every partition that a key may be in if its layout is unknown, that of the newest layout first."""
        partitions: list[int] = library.ask("layout_candidates", self._partitions, key_of(key))
        return partitions

    def __repr__(self) -> str:
        return f"Layouts({list(self._partitions)})"
