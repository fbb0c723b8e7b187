"""The client's hooks for distributed tracing. They do nothing until `waltz.opentelemetry.instrument` is called."""

import contextlib
from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager
from typing import Protocol

from .._native import Transaction


class Tracing(Protocol):
    def current_labels(self) -> dict[str, str]:
        """The labels that identify the current span. They are empty if there is none."""

    def applying(self, transaction: Transaction) -> AbstractContextManager[object]:
        """A span for applying a transaction, in the trace that appended it."""

    def trying(self, transaction: Transaction) -> AbstractContextManager[object]:
        """Like `applying`, in a trial. It must not read the transaction's id or time, which are guesses."""

    def deciding(self) -> AbstractContextManager[object]:
        """A span for one execution of a decision, within the current span."""

    def running(self, worker: str, attempt: int, transaction: Transaction) -> AbstractContextManager[object]:
        """A span for one attempt at a job, in the trace that appended its transaction, or else in a new trace."""

    def continuing(self, labels: Mapping[str, str]) -> AbstractContextManager[object]:
        """Makes the span that these labels identify the current one."""


active: Tracing | None = None

_UNTRACED = contextlib.nullcontext()


def label_pairs(labels: Mapping[str, str] | None) -> Iterable[tuple[str, str]] | None:
    """The labels of a new transaction, with those of the current trace unless the application has set its own."""
    if active is None:
        return labels.items() if labels else None
    return with_trace(labels, active.current_labels())


def current_labels() -> dict[str, str]:
    return {} if active is None else active.current_labels()


def with_trace(labels: Mapping[str, str] | None, trace: dict[str, str]) -> Iterable[tuple[str, str]]:
    if not labels:
        return tuple(trace.items())
    return tuple((labels if "traceparent" in labels else {**trace, **labels}).items())


def applying(transaction: Transaction, *, is_tried: bool = False) -> AbstractContextManager[object]:
    """Wraps the application's `apply`, so that its spans continue the trace that appended the transaction."""
    if active is None:
        return _UNTRACED
    return active.trying(transaction) if is_tried else active.applying(transaction)


def deciding() -> AbstractContextManager[object]:
    return _UNTRACED if active is None else active.deciding()


def running(worker: str, attempt: int, transaction: Transaction) -> AbstractContextManager[object]:
    return _UNTRACED if active is None else active.running(worker, attempt, transaction)


def continuing(labels: Mapping[str, str]) -> AbstractContextManager[object]:
    return _UNTRACED if active is None else active.continuing(labels)
