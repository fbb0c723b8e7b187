package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** A trace context travels from the thread that appends to the thread that applies. */
class TracingTest extends OnCluster {
    private static final String TRACEPARENT = "traceparent";

    private final ThreadLocal<String> current = new ThreadLocal<>();
    private final AtomicInteger activations = new AtomicInteger();
    private final Tracing tracing = new Tracing() {
        @Override
        public Map<String, String> capture() {
            return current.get() == null ? Map.of() : Map.of(TRACEPARENT, current.get(), "tracestate", "vendor=1");
        }

        @Override
        public Scope activate(Map<String, String> labels) {
            activations.incrementAndGet();
            String previous = current.get();
            current.set(labels.get(TRACEPARENT));
            return () -> current.set(previous);
        }
    };

    @Test
    void eachTransactionIsAppliedInItsSubmittersContext() {
        List<String> applied = new CopyOnWriteArrayList<>();
        InMemoryCallbacks callbacks = new InMemoryCallbacks();
        callbacks.onApply = transaction -> applied.add(String.valueOf(current.get()));
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config().withTracing(tracing))) {
            Draft reused = new Draft("x");
            current.set("append");
            service.append(0, reused).join();
            current.set("decision");
            service.submit(0, appending("x")).join();
            current.set("context");
            service.submit(new TextContext("x"));
            service.flushTransactions();
            current.remove();
            service.append(0, reused).join();
        }
        assertEquals(List.of("append", "decision", "context", "null"), applied);
    }

    @Test
    void aDecisionRunsInItsSubmittersContextAndMayStillDecline() {
        try (WaltzClient service = new WaltzClient(cluster.config().withTracing(tracing))) {
            current.set("request");
            assertEquals(new Decided<>("request", OptionalLong.empty()), service.submit(0, it -> current.get()).join());
        }
    }

    @Test
    void aChangeOfAnEntityHasItsCallersContext() {
        try (WaltzClient service = new WaltzClient(cluster.config().withTracing(tracing))) {
            current.set("request");
            Sums.add(service.entities(new Sums("sum"), 1), "a", 1);
        }
        Transaction change = client.history(0, -1, new Match(List.of("sum"), List.of())).transactions().getFirst();
        assertEquals("request", change.getLabels().get(TRACEPARENT));
    }

    @Test
    void theApplicationsOwnTraceLabelsWin() {
        try (WaltzClient service = new WaltzClient(cluster.config().withTracing(tracing))) {
            current.set("captured");
            service.append(0, new Draft("x").label(TRACEPARENT, "own")).join();
            service.append(0, new Draft("x").label("tenant", "a")).join();
        }
        assertEquals(Map.of(TRACEPARENT, "own"), client.fetch(0, 0).getLabels());
        assertEquals(Map.of(TRACEPARENT, "captured", "tracestate", "vendor=1", "tenant", "a"),
            client.fetch(0, 1).getLabels());
    }

    @Test
    void aReaderActivatesATransactionsContextOnce() {
        client.append(0, new Draft("x").label(TRACEPARENT, "writer")).join();
        try (WaltzClient reader = new WaltzClient(cluster.config().withTracing(tracing))) {
            Transaction transaction = reader.feed(FeedOptions.partition(0)).iterator().next();
            try (Tracing.Scope outer = transaction.activateTrace()) {
                transaction.activateTrace().close();
                assertEquals("writer", current.get());
            }
        }
        assertNull(current.get());
        assertEquals(1, activations.get());
    }

    @Test
    void aFailingHookFailsNoTransaction() {
        Tracing broken = new Tracing() {
            @Override
            public Map<String, String> capture() {
                throw new UnsupportedOperationException("this test's hook is broken");
            }

            @Override
            public Scope activate(Map<String, String> labels) {
                throw new UnsupportedOperationException("this test's hook is broken");
            }
        };
        InMemoryCallbacks callbacks = new InMemoryCallbacks();
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config().withTracing(broken))) {
            service.append(0, new Draft("x")).join();
            assertEquals(0, callbacks.getClientHighWaterMark(0));
        }
    }
}
