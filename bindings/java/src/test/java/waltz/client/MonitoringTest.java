package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;

/** Health, metrics, and waiting for a transaction to be applied. */
class MonitoringTest extends OnCluster {
    private static final Map<String, String> ONE = Map.of("client.partitions", "0");

    private final InMemoryCallbacks callbacks = new InMemoryCallbacks();

    private Metric metric(String name) {
        return client.getMetrics().stream().filter(metric -> metric.name().equals(name)).findAny().orElseThrow();
    }

    @Test
    void healthFollowsTheNodes() throws Exception {
        client.flushTransactions();
        until(() -> client.getHealth().healthy());
        cluster.stopNodes();
        until(() -> !client.getHealth().connected());
        assertFalse(client.getHealth().healthy());
        assertNotNull(client.getHealth().problem());
        cluster.startNodes();
        until(() -> client.getHealth().healthy());
        client.close();
        assertFalse(client.getHealth().healthy());
    }

    @Test
    void healthShowsAStalledPartitionAndItsLag() throws Exception {
        List.of("a", "b", "c").forEach(text -> append(0, text));
        callbacks.onApply = transaction -> {
            if (transaction.transactionId == 1) {
                throw new IllegalStateException("the database is full");
            }
        };
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config(ONE))) {
            until(() -> service.getHealth().partitions().stream().anyMatch(
                one -> one.state() == ClientHealth.State.STALLED && one.lag().equals(OptionalLong.of(2))));
            assertFalse(service.getHealth().healthy());
            assertTrue(service.getHealth().partitions().get(0).problem().contains("the database is full"));
            callbacks.onApply = transaction -> { };
            OptionalLong two = OptionalLong.of(2);
            var ready = new ClientHealth.Partition(0, ClientHealth.State.READY, two, two, OptionalLong.of(0), null);
            until(() -> service.getHealth().equals(new ClientHealth(true, true, null, List.of(ready))));
        }
    }

    @Test
    void metricsCountWhatTheClientHasDone() {
        List.of("a", "b", "c").forEach(text -> append(1, text));
        client.flushTransactions();
        Metric marks = metric("waltz_client_partition_high_water_mark");
        assertEquals(Metric.Kind.GAUGE, marks.kind());
        assertTrue(marks.samples().contains(new Metric.Sample(Map.of("partition", "1"), 3, 0, List.of())));
        client.close();

        Metric appends = metric("waltz_client_appends_total");
        assertEquals(List.of(Metric.Kind.COUNTER, 3L), List.of(appends.kind(), appends.samples().get(0).value()));
        Metric.Sample durations = metric("waltz_client_append_duration_seconds").samples().get(0);
        assertEquals(3, durations.value());
        assertTrue(durations.sumSeconds() > 0 && durations.sumSeconds() < 300, durations.toString());
        assertTrue(durations.buckets().get(0).upperBoundSeconds() < 1, durations.toString());
    }

    @Test
    void awaitAppliedWaitsForAnotherClientsTransaction() {
        CompletableFuture<Void> unblock = new CompletableFuture<>();
        callbacks.onApply = transaction -> unblock.join();
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config(ONE))) {
            long id = append(0, "x");
            try {
                assertThrows(ClientTimeoutException.class, () -> service.awaitApplied(0, id, Duration.ofMillis(50)));
            } finally {
                unblock.complete(null);
            }
            service.awaitApplied(0, id, Duration.ofMinutes(1));
            assertEquals(id, callbacks.getClientHighWaterMark(0));
            assertThrows(NotFoundException.class, () -> service.awaitApplied(1, 0, null));
        }
    }
}
