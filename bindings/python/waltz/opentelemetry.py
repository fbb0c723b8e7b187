"""Carries OpenTelemetry traces from `submit` and `append` to `apply`. Needs the package `opentelemetry-api`.

    waltz.opentelemetry.instrument()

From then on, a transaction that is appended within a span gets the W3C labels `traceparent` and `tracestate`, and
every instrumented client applies it within a child span. Baggage is not stored. Each execution of a decision has the
span `waltz.execute`, and each attempt at a job has the span `waltz.job`.
"""

import contextlib
from collections.abc import Mapping
from contextlib import AbstractContextManager

from opentelemetry import trace
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from ._native import Transaction, __version__
from ._support import tracing

__all__ = ["applying", "instrument", "uninstrument"]


def instrument(tracer_provider: trace.TracerProvider | None = None) -> None:
    """Turns tracing on for all clients of this process. By default, spans go to the global provider."""
    tracing.active = _OpenTelemetry(trace.get_tracer("waltz", __version__, tracer_provider))


def uninstrument() -> None:
    """Turns tracing off."""
    tracing.active = None


def applying(transaction: Transaction) -> AbstractContextManager[object]:
    """Continues the trace of a transaction. Waltz does so around `apply`; use this in `apply_some` or with a feed."""
    return tracing.applying(transaction)


class _OpenTelemetry:
    def __init__(self, tracer: trace.Tracer) -> None:
        self._tracer = tracer
        self._propagator = TraceContextTextMapPropagator()

    def current_labels(self) -> dict[str, str]:
        labels: dict[str, str] = {}
        self._propagator.inject(labels)
        return labels

    def applying(self, transaction: Transaction) -> AbstractContextManager[object]:
        return self._span(transaction, {"messaging.message.id": str(transaction.id)})

    def trying(self, transaction: Transaction) -> AbstractContextManager[object]:
        return self._span(transaction, {})

    def deciding(self) -> AbstractContextManager[object]:
        if not trace.get_current_span().get_span_context().is_valid:
            return contextlib.nullcontext()
        return self._tracer.start_as_current_span("waltz.execute")

    def running(self, worker: str, attempt: int, transaction: Transaction) -> AbstractContextManager[object]:
        attributes: dict[str, str | int] = {
            **_attributes(transaction),
            "messaging.message.id": str(transaction.id),
            "waltz.worker": worker,
            "waltz.attempt": attempt,
        }
        parent = self._propagator.extract(transaction.labels)
        return self._tracer.start_as_current_span("waltz.job", parent, trace.SpanKind.CONSUMER, attributes)

    def continuing(self, labels: Mapping[str, str]) -> AbstractContextManager[object]:
        return trace.use_span(trace.get_current_span(self._propagator.extract(labels)))

    def _span(self, transaction: Transaction, more: dict[str, str]) -> AbstractContextManager[object]:
        parent = self._propagator.extract(transaction.labels)
        if not trace.get_current_span(parent).get_span_context().is_valid:
            return contextlib.nullcontext()
        attributes = {**_attributes(transaction), **more}
        return self._tracer.start_as_current_span("waltz.apply", parent, trace.SpanKind.CONSUMER, attributes)


def _attributes(transaction: Transaction) -> dict[str, str]:
    return {"messaging.system": "waltz", "messaging.destination.partition.id": str(transaction.partition)}
