package waltz.spring;

import io.micrometer.tracing.Span;
import io.micrometer.tracing.TraceContext;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.propagation.Propagator;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import waltz.client.Job;
import waltz.client.Tracing;
import waltz.client.Transaction;

/** Carries the W3C trace context in a transaction's labels, and continues the trace in decisions, jobs and apply. */
final class MicrometerTracing implements Tracing {
    private static final String PARENT = "traceparent";
    /** Baggage is left out, because the log would keep it for good. */
    private static final Set<String> LABELS = Set.of(PARENT, "tracestate");

    private static final Scope UNTRACED = () -> { };

    private final Tracer tracer;
    private final Propagator propagator;

    MicrometerTracing(Tracer tracer, Propagator propagator) {
        this.tracer = tracer;
        this.propagator = propagator;
    }

    @Override
    public Map<String, String> capture() {
        Map<String, String> labels = new HashMap<>();
        TraceContext context = tracer.currentTraceContext().context();
        if (context != null) {
            propagator.inject(context, labels, Map::put);
            labels.entrySet().removeIf(label -> !LABELS.contains(label.getKey()) || label.getValue().isEmpty());
        }
        return labels;
    }

    @Override
    public Scope activate(Map<String, String> labels) {
        return labels.containsKey(PARENT) ? enter(childOf(labels).name("waltz.execute")) : UNTRACED;
    }

    @Override
    public Scope activate(Transaction transaction) {
        return transaction.getLabels().containsKey(PARENT) ? enter(spanOf(transaction).name("waltz.apply")) : UNTRACED;
    }

    @Override
    public Scope activate(String worker, Job job) {
        Span span = spanOf(job.transaction()).name("waltz.job");
        return enter(span.tag("waltz.worker", worker).tag("waltz.attempt", job.attempt()));
    }

    @Override
    public Scope startDecision() {
        return tracer.currentSpan() == null ? UNTRACED : enter(tracer.nextSpan().name("waltz.execute").start());
    }

    private Span spanOf(Transaction transaction) {
        return childOf(transaction.getLabels())
            .tag("waltz.partition", transaction.getPartitionId()).tag("waltz.transaction", transaction.transactionId);
    }

    /** Starts a span in the trace that the labels name, or else in a new trace. */
    private Span childOf(Map<String, String> labels) {
        Propagator.Getter<Map<String, String>> getter = (from, key) -> LABELS.contains(key) ? from.get(key) : null;
        return propagator.extract(labels, getter).start();
    }

    private Scope enter(Span span) {
        return new SpanScope(span, tracer.withSpan(span));
    }

    private record SpanScope(Span span, Tracer.SpanInScope scope) implements Scope {
        @Override
        public void fail(Throwable error) {
            span.error(error);
        }

        @Override
        public void close() {
            scope.close();
            span.end();
        }
    }
}
