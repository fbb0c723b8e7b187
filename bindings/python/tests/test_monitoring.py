"""Health, read-your-writes, metrics and traces."""

import asyncio
import threading
from dataclasses import dataclass

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

import waltz
import waltz.opentelemetry
import waltz.prometheus


class Gated(waltz.Callbacks):
    """Fails to apply until it is repaired."""

    def __init__(self):
        self.is_repaired, self.applied = threading.Event(), []

    def position(self, partition):
        return waltz.NOTHING

    def apply(self, transaction):
        if not self.is_repaired.is_set():
            raise KeyError("a bug")
        self.applied.append(transaction.data)


def test_submit_says_that_a_committed_transaction_is_not_applied(cluster):
    callbacks = Gated()
    with waltz.connect(cluster, callbacks=callbacks) as client:
        decided = client.submit(0, lambda decision: decision.append("x"))
        assert (decided.id, decided.applied) == (0, False)
        with pytest.raises(waltz.TimedOut):
            client.wait_applied(0, decided.id, timeout=0.05)
        callbacks.is_repaired.set()
        client.wait_applied(0, decided.id, timeout=60)
        assert callbacks.applied == [b"x"]
        assert client.submit(0, lambda decision: decision.append("y")).applied
        client.wait_applied(0, client.submit(0, lambda _: None).id)


def test_an_async_client_waits_for_the_transaction_of_another_client(cluster, client):
    async def main():
        callbacks = Gated()
        async with await waltz.connect_async(cluster, callbacks=callbacks) as service:
            assert not (await service.submit(1, lambda decision: decision.append("own"))).applied
            await service.set_partitions([0])
            waiting = asyncio.create_task(service.wait_applied(0, client.append(0, "other"), timeout=60))
            callbacks.is_repaired.set()
            await waiting
            assert b"other" in callbacks.applied

    asyncio.run(main())


def test_health_shows_lag_and_dead_nodes(cluster, client, until):
    callbacks = Gated()
    with waltz.connect(cluster, callbacks=callbacks, partitions=[0]) as service:
        service.flush()
        until(lambda: service.health)
        assert service.health == waltz.Health(True, True, None, {0: waltz.PartitionHealth("ready", -1, -1, 0, None)})
        for _ in range(3):
            client.append(0, "x")
        until(lambda: (one := service.health.partitions[0]).lag == 3 and one.state == "stalled")
        assert not service.health and "a bug" in service.health.problem
        callbacks.is_repaired.set()
        until(lambda: service.health)
        cluster.stop_nodes()
        until(lambda: not service.health.connected)
        cluster.start_nodes()
        until(lambda: service.health)
    assert not service.health


def test_prometheus_scrapes_the_metrics(client):
    registry = CollectorRegistry(auto_describe=True)
    registry.register(waltz.prometheus.Collector({"orders": client, "absent": lambda: None}))
    for _ in range(3):
        client.append(2, "x")
    families = text_string_to_metric_families(generate_latest(registry).decode())
    samples = {(one.name, *one.labels.values()): one.value for family in families for one in family.samples}
    assert samples["waltz_client_appends_total", "orders"] == 3
    assert samples["waltz_client_partition_high_water_mark", "orders", "2"] == 3
    assert samples["waltz_client_append_duration_seconds_bucket", "orders", "+Inf"] == 3
    assert samples["waltz_client_append_duration_seconds_count", "orders"] == 3
    assert 0 < samples["waltz_client_append_duration_seconds_sum", "orders"] < 100


def test_registering_a_collector_does_not_connect():
    calls = []
    CollectorRegistry(auto_describe=True).register(waltz.prometheus.Collector(lambda: calls.append("connect")))
    assert calls == []


@pytest.fixture
def spans():
    return InMemorySpanExporter()


@pytest.fixture
def tracer(spans):
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(spans))
    waltz.opentelemetry.instrument(provider)
    yield provider.get_tracer("test")
    waltz.opentelemetry.uninstrument()


class Traced(waltz.Callbacks):
    def __init__(self, tracer):
        self.tracer = tracer

    def position(self, partition):
        return waltz.NOTHING

    def apply(self, transaction):
        self.tracer.start_span(f"applied {transaction.data.decode()}").end()


class TracedAsync(Traced):
    async def apply(self, transaction):
        await asyncio.sleep(0)
        super().apply(transaction)


def ancestry(spans, name):
    by_id = {span.context.span_id: span for span in spans.get_finished_spans()}
    (span,) = (span for span in by_id.values() if span.name == name)
    return [span.parent and (span := by_id[span.parent.span_id]).name for _ in range(3)]


def test_a_trace_goes_on_in_apply(cluster, tracer, spans):
    with waltz.connect(cluster, callbacks=Traced(tracer)) as client:
        with tracer.start_as_current_span("request"):
            client.append(0, "append", labels={"own": "label"})
            client.append_nowait(0, "nowait").result()
            client.submit(0, lambda decision: decision.append("submit"))
            client.append(0, "own", labels={"traceparent": "not valid"})
        client.append(0, "untraced")
        assert set(client.fetch(0, 0).labels) == {"own", "traceparent"}
        assert [client.fetch(0, id).labels for id in (3, 4)] == [{"traceparent": "not valid"}, {}]
    for name in ["append", "nowait", "submit"]:
        assert ancestry(spans, f"applied {name}") == ["waltz.apply", "request", None]
    for name in ["own", "untraced"]:
        assert ancestry(spans, f"applied {name}") == [None] * 3


def test_a_trace_goes_on_in_a_coroutine(cluster, tracer, spans):
    async def main():
        async with await waltz.connect_async(cluster, callbacks=TracedAsync(tracer)) as client:
            with tracer.start_as_current_span("request"):
                await client.append(0, "append")
                await client.submit(0, lambda decision: decision.append("submit"))

    asyncio.run(main())
    for name in ["append", "submit"]:
        assert ancestry(spans, f"applied {name}") == ["waltz.apply", "request", None]


def test_a_trace_goes_through_a_decision_on_entities_to_its_job(client, tracer, spans):
    @dataclass(frozen=True)
    class Counted:
        pass

    @dataclass
    class Counter(waltz.Entity[Counted]):
        kind = "counter"

        def apply(self, change: Counted) -> None:
            pass

    client.worker("count", events=["counter"])(lambda job: tracer.start_span("handler").end())
    with tracer.start_as_current_span("request"):
        client.entities(Counter, 1).decide("a", lambda counter: ([Counted()], None))
    client.wait_for_jobs(timeout=60)
    client.close()
    assert ancestry(spans, "handler") == ["waltz.job", "request", None]


def test_a_decision_has_a_span(client, tracer, spans):
    with tracer.start_as_current_span("request"):
        client.submit(0, lambda decision: tracer.start_span("query").end())
    assert ancestry(spans, "query") == ["waltz.execute", "request", None]


@pytest.mark.parametrize("is_async", [False, True])
def test_each_attempt_at_a_job_has_a_span_and_is_counted(cluster, client, tracer, spans, until, is_async):
    def charge(job):
        if job.attempt == 1:
            raise ValueError("declined")
        job.finish_with(lambda decision: tracer.start_span("record").end())

    def metrics_at_the_end(service):
        until(lambda: any(span.name == "waltz.execute" for span in spans.get_finished_spans()))
        samples = [sample for metric in waltz.prometheus.Collector(service).collect() for sample in metric.samples]
        return {sample.name: sample.value for sample in samples if sample.labels == {"worker": "charge"}}

    async def main():
        async with await waltz.connect_async(cluster) as service:
            await service.worker("charge", events=["ordered"], backoff=0.01, start="beginning")(charge)
            return await asyncio.to_thread(metrics_at_the_end, service)

    with tracer.start_as_current_span("request"):
        client.append(0, "17", event="ordered")
    if is_async:
        metrics = asyncio.run(main())
    else:
        client.worker("charge", events=["ordered"], backoff=0.01, start="beginning")(charge)
        metrics = metrics_at_the_end(client)
    jobs = [span for span in spans.get_finished_spans() if span.name == "waltz.job"]
    attempts = [(job.attributes["waltz.worker"], job.attributes["waltz.attempt"], job.status.is_ok) for job in jobs]
    assert attempts == [("charge", 1, False), ("charge", 2, True)]
    assert ancestry(spans, "record") == ["waltz.execute", "waltz.job", "request"]
    assert metrics["waltz_client_job_failures_total"] == 1
    assert metrics["waltz_client_job_duration_seconds_count"] == 2


def test_the_package_imports_no_optional_library(run_program):
    source = """
        import sys, waltz

        print({"gevent", "opentelemetry", "prometheus_client"} & set(sys.modules))
    """
    assert run_program(source)[0] == "set()\n"
