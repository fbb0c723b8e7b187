from collections.abc import Callable
from datetime import datetime
from typing import Any, Literal, final

@final
class Object:
    def ask(self, name: str, *arguments: object) -> Any: ...
    def ask_within(self, seconds: float | None, name: str, *arguments: object) -> Any: ...
    def ask_in_background(self, name: str, *arguments: object) -> Any: ...
    @property
    def inherited(self) -> bool: ...
    def check_process(self) -> None: ...

@final
class Appends:
    def __new__(
        cls, client: Object, report: Callable[[list[list[Any]]], None], before_wait: Callable[[int], None]
    ) -> Appends: ...
    def begin(self, arguments: tuple[object, ...]) -> Pending: ...
    def report_dropped(self) -> None: ...
    def take_unseen(self) -> list[list[Any]]: ...
    def close(self) -> None: ...
    def wait(self, seconds: float) -> None: ...

@final
class ProcessLocal[T]:
    def __new__(cls, value: T) -> ProcessLocal[T]: ...
    def get(self) -> T: ...

@final
class Wakeups:
    def fileno(self) -> int: ...
    def take(self) -> list[int]: ...

@final
class Completions:
    def fileno(self) -> int: ...
    def add(self, number: int, target: Object, name: str, arguments: tuple[object, ...]) -> Any: ...
    def cancel(self, number: int) -> None: ...
    def take(self) -> list[Any]: ...

@final
class Pending:
    """The result of `append_nowait`: an append in flight. The append continues even if nobody waits for it."""

    def result(self, timeout: float | None = None) -> int:
        """Waits for the id of the transaction. After a `TimeoutError` the append is still in flight."""

    def done(self) -> bool: ...

@final
class Transaction:
    """A committed transaction."""

    @property
    def id(self) -> int: ...
    @property
    def partition(self) -> int: ...
    @property
    def tags(self) -> list[str]: ...
    @property
    def group_continues(self) -> bool: ...
    def _with_group_continues(self, group_continues: bool) -> Transaction: ...
    @property
    def header(self) -> int: ...
    @property
    def event(self) -> str | None: ...
    @property
    def event_kind(self) -> Literal["application", "bookkeeping", "envelope", "maintenance"]:
        """Whose record this is. Timers and messages are envelopes; erasures and repairs are maintenance."""

    @property
    def is_bookkeeping(self) -> bool:
        """Whether this is a worker's bookkeeping, with which a reader should do nothing but advance its mark."""

    @property
    def labels(self) -> dict[str, str]: ...
    @property
    def locks(self) -> list[tuple[Literal["write", "read", "append"], int]]:
        """The kind and `Lock.id` of each of its locks."""

    @property
    def computed_at(self) -> int:
        """The mark of the state from which the transaction was computed."""

    @property
    def time(self) -> datetime | None:
        """The commit time in UTC, or `None` for a transaction that was written by 0.1.0 (01b2313)."""

    @property
    def import_id(self) -> str | None:
        """The id of the import that appended it."""

    @property
    def original_time(self) -> datetime | None:
        """When an imported event originally happened, in UTC, if its row had a time."""

    @property
    def data(self) -> bytes:
        """The payload. With a lazy feed, the first access blocks the thread while the data is fetched."""

def forks() -> int: ...

library: Object
__version__: str
