"""What a decision on entities carries besides its changes."""

from dataclasses import replace

from .._native import Object
from .._support.tracing import current_labels, with_trace
from .._values import Lock, Match, Query, alternatives, checked_mark
from .draft import Draft, group_arguments, members


class Attachments:
    """The last argument of a function of `decide_with`, valid for one run.

    What the function adds is committed atomically with its changes, or dropped if it raises an exception.
    """

    def __init__(self, entities: Object) -> None:
        self._entities = entities
        self._following: list[Draft] = []
        self._labels: dict[str, str] = {}
        self._tags: list[Lock] = []
        self._unless: list[Match] | None = None
        self._at: int | None = None
        self._has_ended = False

    def followed_by(self, *drafts: Draft) -> None:
        """Adds transactions after the one with the changes, such as timers and messages."""
        self._require_running("followed_by")
        for draft in members(drafts) if drafts else ():
            self._following.append(replace(draft, labels=dict(with_trace(draft.labels, current_labels()))))

    def label(self, name: str, text: str) -> None:
        """Sets a label of the transaction with the changes."""
        self._require_running("label")
        self._labels[name] = text

    def tag(self, lock: Lock) -> None:
        """Adds a tag to the transaction with the changes. `Client.append` describes tags."""
        self._require_running("tag")
        self._tags.append(lock)

    def unless(self, query: Query, *, at: int) -> None:
        """Adds a condition: the call raises `Conflict` if a transaction after the mark `at` matches.

        All conditions, and the locks of the attached transactions, are checked against the oldest such mark.
        """
        self._require_running("unless")
        if not (condition := list(alternatives(query) or ())):
            raise ValueError("the condition `unless` is empty and would protect nothing")
        if not isinstance(checked_mark(at), int):
            raise TypeError(f"a condition needs `at`, the mark of what was read, not {at!r}")
        self._unless = (self._unless or []) + condition
        self._at = at if self._at is None else min(self._at, at)

    def once(self, request: str) -> None:
        """Names the request, so that it is committed at most once.

        If the name is already in the log, the call raises `Repeated` even if the function declines or raises, so call
        this first. The argument `request` of `decide` does the same, and allows a fingerprint and a stored answer.
        """
        self._require_running("once")
        self._entities.ask("once", request)

    def _require_running(self, method: str) -> None:
        if self._has_ended:
            raise ValueError(f"this decision has ended: call `{method}` before its function returns")

    def _finish(self) -> None:
        if self._following or self._labels or self._tags or self._unless:
            group = [Draft(b"", labels=self._labels, tags=self._tags), *self._following]
            self._entities.ask("attach", self._at, *group_arguments(group, self._unless, {}))
