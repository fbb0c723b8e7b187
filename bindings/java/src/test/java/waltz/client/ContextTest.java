package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** Contexts and callbacks, as programs of WePay's Waltz use them. */
class ContextTest extends OnCluster {
    private static final Map<Object, Object> ONE = Map.of("client.partitions", Set.of(0));

    private final List<String> heard = new CopyOnWriteArrayList<>();
    private final List<String> applied = new CopyOnWriteArrayList<>();
    private Consumer<Transaction> beforeApplying = transaction -> { };

    private final WaltzClientCallbacks callbacks = new WaltzClientCallbacks() {
        @Override
        public long getClientHighWaterMark(int partitionId) {
            return applied.size() - 1;
        }

        @Override
        public void applyTransaction(Transaction transaction) {
            beforeApplying.accept(transaction);
            applied.add(transaction.getTransactionData(Serializer.UTF_8));
            heard.add("apply " + transaction.transactionId);
        }

        @Override
        public void uncaughtException(int partitionId, long transactionId, Throwable exception) {
            heard.add(transactionId + " throws " + exception.getMessage());
        }
    };

    private TransactionContext context(Predicate<TransactionBuilder> execute) {
        return new TransactionContext() {
            @Override
            public int partitionId(int numPartitions) {
                return numPartitions - 4;
            }

            @Override
            public boolean execute(TransactionBuilder builder) {
                return execute.test(builder);
            }

            @Override
            public void onCompletion(boolean result) {
                heard.add("completion " + result);
            }

            @Override
            public void onApplication() {
                heard.add("application");
            }

            @Override
            public void onLockFailure() {
                heard.add("lock failure");
            }

            @Override
            public void onException(Throwable ex) {
                heard.add(ex.getClass().getSimpleName());
            }
        };
    }

    private boolean count(TransactionBuilder builder) {
        builder.setTransactionData(String.valueOf(applied.size()), Serializer.UTF_8);
        builder.setWriteLocks(List.of(ACCOUNT));
        return true;
    }

    @Test
    void aContextHearsOfEachStepInOrder() {
        append(0, "0");
        List<Thread> threads = new CopyOnWriteArrayList<>();
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config(ONE))) {
            service.flushTransactions();
            cluster.failLocks(1);
            service.submit(context(builder -> threads.add(Thread.currentThread()) && count(builder)));
            service.flushTransactions();
            assertFalse(service.hasPendingTransactions());
        }
        assertEquals(List.of("apply 0", "lock failure", "completion true", "apply 1", "application"), heard);
        assertEquals(List.of(true, false), threads.stream().map(Thread.currentThread()::equals).toList());
    }

    @Test
    void aContextThatDeclinesOrThrowsEndsBeforeSubmitReturns() {
        client.submit(context(builder -> false));
        IllegalStateException error = new IllegalStateException();
        assertSame(error, assertThrows(IllegalStateException.class, () -> client.submit(context(builder -> {
            throw error;
        }))));
        client.close();
        assertThrows(ClientClosedException.class, () -> client.submit(context(this::count)));
        assertEquals(List.of("completion false", "IllegalStateException", "ClientClosedException"), heard);
    }

    @Test
    void contextsNeverDecideOnTheSameState() {
        Map<Object, Object> settings = Map.of("client.partitions", "0", "client.maxConcurrentTransactions", 5);
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config(settings))) {
            IntStream.range(0, 300).parallel().forEach(number -> {
                if (number % 100 == 50) {
                    cluster.restart();
                }
                service.submit(context(this::count));
            });
            service.flushTransactions();
        }
        assertEquals(IntStream.range(0, 300).mapToObj(String::valueOf).toList(), applied);
        assertEquals(300, heard.stream().filter("application"::equals).count());
    }

    @Test
    void aCallbackMaySubmit() throws Exception {
        Map<Object, Object> settings = Map.of("client.partitions", "0", "client.maxConcurrentTransactions", 1);
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config(settings))) {
            beforeApplying = transaction -> service.submit(context(builder -> applied.size() < 5 && count(builder)));
            service.submit(context(this::count));
            until(() -> heard.contains("completion false"));
        }
        assertEquals(List.of("0", "1", "2", "3", "4"), applied);
    }

    @Test
    void aTransactionThatFailsComesAgain() {
        List.of("a", "b", "c").forEach(text -> append(0, text));
        beforeApplying = transaction -> {
            if (transaction.transactionId == 1 && heard.size() == 1) {
                throw new StackOverflowError("too deep");
            }
        };
        Map<Object, Object> lazy = Map.of("client.partitions", "0", "client.lazy", true);
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config(lazy))) {
            service.flushTransactions();
        }
        assertEquals(List.of("apply 0", "1 throws too deep", "apply 1", "apply 2"), heard);
    }

    @Test
    void aCallbackCannotSkipTransactionsByChangingItsBatch() throws InterruptedException {
        List.of("a", "b", "c").forEach(text -> append(0, text));
        InMemoryCallbacks removing = new InMemoryCallbacks() {
            @Override
            public int applySome(List<Transaction> ready) {
                applyTransaction(ready.remove(0));
                return 1;
            }
        };
        try (WaltzClient service = new WaltzClient(removing, cluster.config(ONE))) {
            assertInstanceOf(UnsupportedOperationException.class, removing.failures.take());
            assertEquals(-1, service.getApplied(0).orElseThrow());
        }
    }

    @Test
    void whatIsNotKnownIsLeftToANewerInstance() throws Exception {
        append(0, "x");
        beforeApplying = transaction -> {
            throw new NotYetKnownException("event refunded");
        };
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config(ONE))) {
            until(() -> service.getStandstills().getOrDefault(0, "").contains("event refunded"));
        }
        assertEquals(List.of(), heard);
    }

    @Test
    void partitionsAreMountedWhenTheyAreChosen() {
        append(0, "x");
        Map<Object, Object> settings = Map.of(WaltzClientConfig.AUTO_MOUNT, "false", "cluster.root", "/waltz");
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config(settings))) {
            assertEquals(List.of(Set.of(), 4), List.of(service.getPartitions(), service.getNumPartitions()));
            assertThrows(NotFoundException.class, () -> service.submit(context(this::count)));
            service.setPartitions(Set.of(0));
            service.flushTransactions();
            assertEquals(List.of(Set.of(0), List.of("x")), List.of(service.getPartitions(), applied));
        }
        assertEquals(Set.of(0, 1, 2, 3), client.getPartitions());
    }
}
