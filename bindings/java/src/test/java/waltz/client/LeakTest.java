package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.logging.Level;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Tests that failed submissions leak neither memory nor threads. */
@EnabledIfEnvironmentVariable(named = "WALTZ_TEST_LONG", matches = "1")
class LeakTest extends OnCluster {
    private static final int AT_ONCE = 1000;
    private static final int ROUNDS = 100;
    /** Whatever stayed of each context would take more. */
    private static final int BYTES_OF_EACH = 8;

    private static final Logger LOG = Logger.getLogger("waltz");

    @BeforeAll
    static void silenceWarnings() {
        LOG.setLevel(Level.SEVERE);
    }

    /** Later tests in the same JVM wait for warnings. */
    @AfterAll
    static void restoreWarnings() {
        LOG.setLevel(null);
    }

    /** Partition 1 is never mounted, so its decisions wait. */
    private static final class Stuck implements WaltzClientCallbacks {
        @Override
        public long getClientHighWaterMark(int partitionId) {
            return -1 / (1 - partitionId);
        }

        @Override
        public void applyTransaction(Transaction transaction) {
            throw new AssertionError("nothing is appended");
        }
    }

    private static final class Throwing extends TransactionContext {
        @Override
        public int partitionId(int numPartitions) {
            return 0;
        }

        @Override
        public boolean execute(TransactionBuilder builder) {
            throw new ArithmeticException();
        }
    }

    private static void rounds(WaltzClient service, int count) throws Exception {
        for (int round = 0; round < count; round++) {
            List<CompletableFuture<?>> thrown = new ArrayList<>();
            List<CompletableFuture<?>> late = new ArrayList<>();
            for (int one = 0; one < AT_ONCE / 4; one++) {
                assertThrows(ArithmeticException.class, () -> service.submit(new Throwing()));
                thrown.add(service.submit(0, new Throwing()::execute));
                late.add(service.submit(1, CallLimits.of(Duration.ofMillis(1)), builder -> null));
                service.submit(one % 2, builder -> null).cancel(false);
                service.append(1, new Draft("x")).cancel(false);
            }
            thrown.forEach(future -> failure(ArithmeticException.class, future));
            late.forEach(future -> failure(ClientTimeoutException.class, future));
        }
        until(() -> !service.hasPendingTransactions());
    }

    private static long heap() {
        System.gc();
        return ManagementFactory.getMemoryMXBean().getHeapMemoryUsage().getUsed();
    }

    @Test
    void contextsThatThrowTimeOutOrAreCancelled() throws Exception {
        try (WaltzClient service = new WaltzClient(new Stuck(), cluster.config(Map.of("client.partitions", "0,1")))) {
            rounds(service, ROUNDS / 10);
            long heap = heap();
            long objects = Native.held();
            int threads = Thread.activeCount();
            rounds(service, ROUNDS);
            // Some of them are calls in which the client's threads wait.
            until(() -> Native.held() <= objects + 4);
            long more = heap() - heap;
            assertTrue(more < BYTES_OF_EACH * AT_ONCE * ROUNDS, more + " bytes");
            assertEquals(threads, Math.max(threads, Thread.activeCount()));
        }
    }
}
