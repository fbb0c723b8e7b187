"""Exports the metrics of clients through `prometheus_client`. Needs the package `prometheus-client`.

prometheus_client.REGISTRY.register(waltz.prometheus.Collector(client))
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from prometheus_client import Metric, registry

from ._clients.asynchronous import AsyncClient
from ._clients.blocking import Client

__all__ = ["Collector"]

type _Source = Client | AsyncClient | Callable[[], Client | AsyncClient | None]


class Collector(registry.Collector):
    """Reads a client's metrics at each scrape, without any network call.

    Instead of a client it takes a function that returns this process's client, or `None` while there is none,
    such as `PerProcess.peek`. Such a collector can be registered before a fork. For several clients, pass a mapping
    from names to clients or functions: each name becomes the label `client`.
    """

    def __init__(self, clients: _Source | Mapping[str, _Source]) -> None:
        self._sources: list[tuple[dict[str, str], _Source]]
        if isinstance(clients, Mapping):
            self._sources = [({"client": name}, source) for name, source in clients.items()]
        else:
            self._sources = [({}, clients)]

    def describe(self) -> Iterable[Metric]:
        """Keeps the registry from calling `collect` at registration, which might connect before a fork."""
        return []

    def collect(self) -> Iterable[Metric]:
        """Returns the current values."""
        metrics: dict[str, Metric] = {}
        for client_labels, source in self._sources:
            if (client := source() if callable(source) else source) is None:
                continue
            for name, kind, description, samples, *_ in client._native.ask("metrics"):
                family = name.removesuffix("_total") if kind == "counter" else name
                metric = metrics.setdefault(name, Metric(family, description, kind))
                for pairs, value, *_ in samples:
                    labels = {**client_labels, **dict(pairs)}
                    if kind == "histogram":
                        _add_histogram(metric, labels, value)
                    else:
                        metric.add_sample(name, labels, value)
        return metrics.values()


def _add_histogram(metric: Metric, labels: dict[str, str], histogram: list[Any]) -> None:
    count, total_micros, buckets, *_ = histogram
    for micros, cumulative in buckets:
        metric.add_sample(f"{metric.name}_bucket", {**labels, "le": str(micros / 1e6)}, cumulative)
    metric.add_sample(f"{metric.name}_bucket", {**labels, "le": "+Inf"}, count)
    metric.add_sample(f"{metric.name}_count", labels, count)
    metric.add_sample(f"{metric.name}_sum", labels, total_micros / 1e6)
