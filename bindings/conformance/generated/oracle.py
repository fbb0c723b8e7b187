"""Judges a history. The checks here need no database, and `search` looks for a serial order."""

import contextlib
from collections.abc import Iterator

import waltz

from .case import Append, Call, Case
from .engines import Engine
from .events import conclude, event_of
from .history import Entry, Fault, History, Outcome
from .rows import Rows
from .search import find_serial_order
from .serial import SerialDatabase


def judge(case: Case, history: History, engine: Engine) -> None:
    """Raises `Fault` unless the history keeps all rules."""
    entries = [entry for log in history.logs for entry in log]
    for number, outcome in history.outcomes.items():
        request = case.schedule[number]
        assert isinstance(request, Call | Append)
        _check_success(history, number, request, outcome)
        _check_log(case, number, request, outcome, [entry for entry in entries if entry.event.number == number])
    _check_generated_values(history)
    with contextlib.closing(SerialDatabase(case, engine)) as database:
        find_serial_order(case, history, database)


def _check_success(history: History, number: int, request: Call | Append, outcome: Outcome) -> None:
    is_unapplied = isinstance(request, Call) and outcome.id is not None and not outcome.is_applied
    if is_unapplied and not _may_time_out(history, outcome):
        raise Fault("a call has returned before it was applied", f"call {number}")
    if outcome.error is None or (outcome.has_timed_out and _may_time_out(history, outcome)):
        return
    # The search checks whether the bad value explains the error.
    is_rejected = isinstance(request, Call) and request.flaw and outcome.applications and not outcome.has_timed_out
    if not is_rejected:
        raise Fault(f"a valid call has failed with {type(outcome.error).__name__}", f"call {number}: {outcome.error}")


def _may_time_out(history: History, outcome: Outcome) -> bool:
    """A call with a short timeout begins only under a lock. It also shortens the time of other calls' decisions."""
    impatient = [(other.began, other.ended) for other in history.outcomes.values() if other.is_impatient]
    return any(began < outcome.ended and outcome.began < ended for began, ended in history.holds + impatient)


def _check_log(case: Case, number: int, request: Call | Append, outcome: Outcome, entries: list[Entry]) -> None:
    """The log has exactly what the caller was told."""
    decided = None
    if isinstance(request, Append):
        decided = event_of(number, request)
    elif outcome.readings is not None:
        decided = conclude(case, number, request, outcome.readings)
    found = [(entry.id, entry.event) for entry in entries]
    if isinstance(outcome.error, waltz.InDoubt):
        is_right = [entry.event for entry in entries] in ([], [decided])
    elif outcome.error is None and decided is not None:
        is_right = found == [(outcome.id, decided)]
    else:
        is_right = not found and outcome.id is None
    if not is_right:
        told = repr(outcome.error) if outcome.error else f"the id {outcome.id}"
        raise Fault("the log differs from an outcome", f"call {number} decided {decided} and got {told}: {found}")


def _check_generated_values(history: History) -> None:
    """The search compares generated values by their names. That is a renaming only if each name has one value."""
    first_seen: dict[str, tuple[str, str]] = {}
    for place, rows in _visible_rows(history):
        for generated in (generated for row in rows for generated in row.generated()):
            value, first_place = first_seen.setdefault(generated.name, (generated.value, place))
            if value != generated.value:
                details = f"the {generated.name} is {value} in {first_place}, but {generated.value} in {place}"
                raise Fault("a generated value has changed", details)


def _visible_rows(history: History) -> Iterator[tuple[str, Rows]]:
    for rows in history.tables:
        yield "the database", rows
    logged = {entry.event.number for log in history.logs for entry in log}
    for number, outcome in history.outcomes.items():
        if outcome.error is None or number in logged:
            for rows in outcome.readings or ():
                yield f"the answer to call {number}", rows
