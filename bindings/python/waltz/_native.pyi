from datetime import datetime
from typing import Any, Literal, final

@final
class Object:
    def ask(self, name: str, *arguments: object) -> Any: ...
    def ask_within(self, seconds: float | None, name: str, *arguments: object) -> Any: ...
    def append_nowait(self, *arguments: object) -> Pending: ...

@final
class Completions:
    def fileno(self) -> int: ...
    def add(self, number: int, target: Object, name: str, arguments: tuple[object, ...]) -> Any: ...
    def cancel(self, number: int) -> None: ...
    def take(self) -> list[Any]: ...

@final
class Pending:
    """An append that is under way. It goes on if nobody waits for it."""

    def result(self, timeout: float | None = None) -> int:
        """Waits for the id of the transaction. After a `TimeoutError` the append is still under way."""

    def done(self) -> bool: ...

@final
class Transaction:
    """A committed transaction."""

    @property
    def id(self) -> int: ...
    @property
    def partition(self) -> int: ...
    @property
    def header(self) -> int: ...
    @property
    def event(self) -> str | None: ...
    @property
    def labels(self) -> dict[str, str]: ...
    @property
    def locks(self) -> list[tuple[Literal["write", "read", "append"], int]]:
        """The kind and `Lock.id` of each of its locks."""

    @property
    def computed_at(self) -> int:
        """The mark of the state that it was computed from."""

    @property
    def time(self) -> datetime | None:
        """When it was committed, in UTC. The first release kept no times."""

    @property
    def data(self) -> bytes:
        """Its data. That of a lazy feed is loaded now, and the thread waits."""

library: Object
