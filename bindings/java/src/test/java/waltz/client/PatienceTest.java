package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;

/** Tests that programs written against {@link Patience}, the original name of {@link CallLimits}, still work. */
class PatienceTest extends OnCluster {
    @Test
    void retriesAndTimeoutsTakeEffect() {
        cluster.loseAppends(1);
        assertEquals(0, client.append(0, new Patience(null, 1), new Draft("sent again")).join());
        Patience once = new Patience(null, 0);
        cluster.loseAppends(2);
        failure(UnavailableException.class, client.submit(0, once, appending("lost")));
        assertThrows(UnavailableException.class, () -> client.submitAndWait(0, once, appending("lost")));
        client.flushTransactions();
        cluster.suspendFeeds();
        failure(InDoubtException.class, client.append(0, Patience.of(Duration.ofMillis(500)), new Draft("x")));
        cluster.resumeFeeds();
    }

    @Test
    void anOverrideReceivesCallsWithoutLimits() {
        try (WaltzClient subclass = new WaltzClient(cluster.config()) {
            @Override
            public CompletableFuture<Long> append(int partitionId, Patience patience, Draft draft) {
                return super.append(partitionId, patience, draft.event("overridden"));
            }
        }) {
            assertEquals("overridden", subclass.fetch(0, subclass.append(0, new Draft("x")).join()).getEvent());
        }
    }
}
