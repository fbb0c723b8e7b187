"""The application's functions and the options that all database layers share."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypedDict

from .._native import Transaction, library
from .._support.functions import require_function, require_synchronous
from .lease import Applied
from .read_model import ReadModel

type ByEvent[F] = Mapping[str, F]
type Function = Callable[..., object]


class DatabaseOptions(TypedDict, total=False):
    """The keyword arguments that the databases for DB-API drivers, SQLAlchemy and Django share."""

    events: Iterable[str]
    """The events that `apply` gets, besides erasures and repairs. It passes all others.

    They are required, unless `apply` is a `ReadModel` or a mapping from event to function, whose keys are declared.
    "(none)" stands for transactions without an event, which otherwise stall, and "*" for all of applications.

    "viewed:ignored" lets decisions append an event that `apply` does not get. "refund:confirmed" declares an event
    although the database has already passed some. "refund:retired" passes an event of a release that was rolled back.
    """
    trials: str | bool
    """Executes and applies each decision before its append, so a value that the database refuses fails only its call.

    They are on by default, except for a `ReadModel`. A text names the service; by default its events identify it.
    """
    independent_partitions: bool
    """Lets trials run in parallel on PostgreSQL. You promise that no partition uses a row that another one writes."""
    generated_columns: Iterable[str]
    """Each "table.column" or sequence whose values the database may generate in `apply`. They differ in a rebuild."""
    skip_imports: Iterable[str]
    """The ids of the imports whose rows this database has already."""
    skip_transactions: Iterable[str]
    """Transactions that `apply` does not get, as the reports of stalls name them. Every rebuild needs the same ones.

    The values in the environment variable `WALTZ_SKIP_TRANSACTIONS` count too.
    """


class Application:
    """Validates the arguments of a database, and calls the right function for each transaction."""

    def __init__(
        self,
        apply: Function | ByEvent[Function],
        apply_together: Function | None,
        options: DatabaseOptions,
        *,
        can_await: bool = False,
    ) -> None:
        _refuse_unknown(options)
        trials = options.get("trials", True)
        if not isinstance(trials, str | bool) or trials == "":
            raise ValueError(f'`trials` takes True, False or the name of the service, such as "bank", not {trials!r}')
        # A setting from the environment is a text, and "false" would make the promise.
        self.independent_partitions = options.get("independent_partitions", False)
        if not isinstance(self.independent_partitions, bool):
            raise TypeError(f"`independent_partitions` takes True or False, not {self.independent_partitions!r}")
        self.read_model_kinds: list[str] = []
        if isinstance(apply, ReadModel):
            if apply_together is not None:
                raise TypeError(
                    "a `ReadModel` can't be combined with `apply_together`: give it an `apply_batch` instead"
                )
            if "events" in options:
                raise TypeError("a `ReadModel` gets the changes of its entities, and takes no `events`")
            self.read_model_kinds = [part.kind for part in apply._parts]
            self.events = apply._events()
            trials = False if trials is True else trials
            apply = apply_together = apply._call_async if can_await else apply
        self._functions = dict(apply) if isinstance(apply, Mapping) else {"*": apply}
        require = require_function if can_await else require_synchronous
        for function in self._functions.values():
            require(function, "apply")
        if apply_together is not None:
            require(apply_together, "apply_together")
        if not self.read_model_kinds:
            self.events = declared_events(apply, options.get("events", ()))
        self._together = apply_together
        self._nothing = _nothing_async if can_await else _nothing
        self.applies_together = apply_together is not None
        self.trials = {True: "", False: None}[trials] if isinstance(trials, bool) else trials
        """The name of the service, which is empty by default, or `None` without trials."""
        self.generated_columns = texts(options.get("generated_columns", ()))
        self.skip_imports = texts(options.get("skip_imports", ()))
        self.skip_transactions = texts(options.get("skip_transactions", ()))

    def apply(self, applied: Applied, *rows: object) -> object:
        """Erasures and repairs arrive even if a mapping has no function for them, and are dropped then."""
        if isinstance(applied, list):
            wanted = applied if "*" in self._functions else [one for one in applied if self._function_for(one)]
            if self._together is not None and len(wanted) > 1:
                return self._together(wanted, *rows)
            applied = (wanted or applied)[0]
        return (self._function_for(applied) or self._nothing)(applied, *rows)

    def _function_for(self, transaction: Transaction) -> Function | None:
        return self._functions.get(transaction.event or "(none)", self._functions.get("*"))


def declared_events(apply: object, events: Iterable[str]) -> list[str]:
    """The validated items of `events`, and the keys of `apply` if that is a mapping."""
    items = texts(events)
    if isinstance(apply, Mapping):
        applied = [item.removesuffix(":confirmed") for item in items if not item.endswith((":ignored", ":retired"))]
        if missing := [event for event in applied if event not in apply and "*" not in apply]:
            raise ValueError(
                f'`apply` has no function for the event "{missing[0]}": add one, or write "{missing[0]}:ignored"'
            )
        items += [event for event in apply if event not in applied]
    if not items:
        raise TypeError(
            'a database has to declare the events that it applies: pass `events=["opened", "paid"]`, or make `apply` '
            'a mapping such as `{"opened": apply_opened}`. "(none)" stands for transactions without an event'
        )
    library.ask("check_events", items)
    return items


def texts(given: Iterable[str]) -> list[str]:
    """A single text stands for a list of one."""
    return [given] if isinstance(given, str) else list(given)


def _refuse_unknown(options: Mapping[str, Any]) -> None:
    if unknown := options.keys() - DatabaseOptions.__annotations__.keys():
        raise TypeError(f"a database has no option {min(unknown)!r}")


def _nothing(*_: object) -> None:
    pass


async def _nothing_async(*_: object) -> None:
    pass
