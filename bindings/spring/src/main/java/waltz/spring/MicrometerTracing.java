package waltz.spring;

import io.micrometer.tracing.Span;
import io.micrometer.tracing.TraceContext;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.propagation.Propagator;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.function.Consumer;
import waltz.client.Tracing;
import waltz.client.Transaction;

/** Carries the W3C trace context in a transaction's labels, and continues the trace in decisions and in apply. */
final class MicrometerTracing implements Tracing {
    private static final String PARENT = "traceparent";
    /** Baggage is left out, because the log would keep it for good. */
    private static final Set<String> LABELS = Set.of(PARENT, "tracestate");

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
        return continueTrace(labels, span -> span.name("waltz.execute"));
    }

    @Override
    public Scope activate(Transaction transaction) {
        return continueTrace(transaction.getLabels(), span -> span.name("waltz.apply")
            .tag("waltz.partition", transaction.getPartitionId()).tag("waltz.transaction", transaction.transactionId));
    }

    private Scope continueTrace(Map<String, String> labels, Consumer<Span> describe) {
        if (!labels.containsKey(PARENT)) {
            return () -> { };
        }
        Propagator.Getter<Map<String, String>> getter = (from, key) -> LABELS.contains(key) ? from.get(key) : null;
        Span span = propagator.extract(labels, getter).start();
        describe.accept(span);
        Tracer.SpanInScope scope = tracer.withSpan(span);
        return () -> {
            scope.close();
            span.end();
        };
    }
}
