package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** Calls take effect in the order in which one thread makes them. */
class OrderTest extends OnCluster {
    private static final List<String> TEXTS = IntStream.range(0, 1500).mapToObj(String::valueOf).toList();

    @Test
    void contextsOfOneThreadKeepTheirOrder() {
        TEXTS.forEach(text -> client.submit(new TextContext(text)));
        client.flushTransactions();
        assertEquals(TEXTS, read(FeedOptions.partition(0)));
    }

    @Test
    void contextsOfOneCallbackKeepTheirOrder() {
        InMemoryCallbacks callbacks = new InMemoryCallbacks();
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config())) {
            callbacks.onApply = transaction -> {
                if (transaction.getPartitionId() == 1) {
                    TEXTS.forEach(text -> service.submit(new TextContext(text)));
                }
            };
            service.append(1, new Draft("trigger")).join();
            service.flushTransactions();
        }
        assertEquals(TEXTS, read(FeedOptions.partition(0)));
    }

    @Test
    void aPartitionTakesAppendsAsSoonAsItIsChosen() {
        for (int round = 0; round < 5; round++) {
            try (TestCluster fresh = new TestCluster(4, 1);
                WaltzClient service = new WaltzClient(fresh.config(Map.of(WaltzClientConfig.AUTO_MOUNT, false)))) {
                service.setPartitions(Set.of(2));
                assertEquals(0, service.append(2, new Draft("x")).join());
            }
        }
    }
}
