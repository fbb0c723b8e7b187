"""Values that each process creates for itself."""

import threading
from collections.abc import Callable

from .._native import ProcessLocal, forks


class _Slot[T]:
    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.value: ProcessLocal[T] | None = None


class PerProcess[T]:
    """Creates a value on first use in each process. A forked child neither sees nor finalizes its parent's value.

    A web application can define its client at import, and each worker connects when it first needs to:

        client = waltz.PerProcess(waltz.connect)
        client.get().append(0, data)
    """

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        # Each process has its own lock, too: a thread of the parent may have held the parent's during the fork.
        self._slots: dict[int, _Slot[T]] = {}

    def get(self) -> T:
        """Returns this process's value. If creating it fails, the next call tries again."""
        slot = self._slots.get(forks()) or self._slot()
        if (value := slot.value) is None:
            with slot.lock:
                if (value := slot.value) is None:
                    value = slot.value = ProcessLocal(self._create())
        return value.get()

    def peek(self) -> T | None:
        """Returns this process's value if it exists."""
        value = self._slot().value
        return None if value is None else value.get()

    def take(self) -> T | None:
        """Removes and returns this process's value if it exists."""
        slot = self._slot()
        with slot.lock:
            value = slot.value
            slot.value = None
        return None if value is None else value.get()

    def _slot(self) -> _Slot[T]:
        return self._slots.get(forks()) or self._slots.setdefault(forks(), _Slot())
