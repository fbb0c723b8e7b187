package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** A wait that can never end throws. Waits on the client's threads that can end are allowed. */
class DeadlockTest extends OnCluster {
    private final InMemoryCallbacks callbacks = new InMemoryCallbacks();
    /** Partitions 0 and 2 share one thread, and 1 and 3 the other. */
    private final WaltzClient service = new WaltzClient(callbacks, cluster.config(Map.of(
        "client.numConsumerThreads", 2,
        "client.numTransactionRetryThreads", 1,
        "client.maxConcurrentTransactions", 1)));

    @AfterEach
    void closeService() {
        service.close();
    }

    /** Runs code while the service applies a transaction of partition 0. */
    private <T> CompletableFuture<T> inCallback(Callable<T> code) {
        CompletableFuture<T> result = new CompletableFuture<>();
        callbacks.onApply = transaction -> {
            if (transaction.getPartitionId() == 0 && "trigger".equals(transaction.getEvent())) {
                try {
                    result.complete(code.call());
                } catch (Exception error) {
                    result.completeExceptionally(error);
                }
            }
        };
        client.append(0, new Draft("x").event("trigger")).join();
        return result;
    }

    /** Runs code on the thread that completes a call's future. */
    private <T> CompletableFuture<T> after(Callable<CompletableFuture<?>> call, Function<Object, T> code)
        throws Exception {
        service.flushTransactions();
        cluster.suspendFeeds();
        CompletableFuture<T> result = new CompletableFuture<>();
        call.call().thenApply(code).whenComplete((value, error) -> {
            if (error == null) {
                result.complete(value);
            } else {
                result.completeExceptionally(error);
            }
        });
        cluster.resumeFeeds();
        return result;
    }

    private Void flush() {
        service.flushTransactions();
        return null;
    }

    private CompletableFuture<Long> appendTo(int partition) {
        return service.append(partition, new Draft("x"));
    }

    @Test
    void aCallbackCannotFlush() {
        failure(IllegalStateException.class, inCallback(this::flush));
    }

    @Test
    void onCompletionCannotFlush() {
        CompletableFuture<Throwable> thrown = new CompletableFuture<>();
        service.submit(new TextContext("x") {
            @Override
            public void onCompletion(boolean result) {
                thrown.complete(assertThrows(RuntimeException.class, service::flushTransactions));
            }
        });
        assertInstanceOf(IllegalStateException.class, thrown.join());
    }

    @Test
    void onApplicationMayFlushWhenNothingIsLeftToApply() {
        service.flushTransactions();
        CompletableFuture<Void> flushed = new CompletableFuture<>();
        service.submit(new TextContext("x") {
            @Override
            public void onApplication() {
                flushed.completeAsync(DeadlockTest.this::flush, Runnable::run);
            }
        });
        flushed.join();
    }

    @Test
    void aDecisionCannotFlush() {
        failure(IllegalStateException.class, service.submit(0, builder -> flush()));
        assertThrows(IllegalStateException.class, () -> service.submit(new TextContext("x") {
            @Override
            public boolean execute(TransactionBuilder builder) {
                return flush() != null;
            }
        }));
    }

    @Test
    void aCallbackCannotWaitForATransactionThatItsThreadApplies() {
        failure(IllegalStateException.class, inCallback(() -> appendTo(0).join()));
        failure(IllegalStateException.class, inCallback(() -> appendTo(2).thenApply(String::valueOf).get()));
        failure(IllegalStateException.class, inCallback(() -> service.submit(0, appending("x")).get(1, TimeUnit.DAYS)));
        failure(IllegalStateException.class, inCallback(() -> service.submit(0, builder -> "declined").join()));
    }

    @Test
    void aCallbackCannotAwaitOrSubmitAndWaitForItsOwnPartition() {
        failure(IllegalStateException.class, inCallback(() -> {
            service.awaitApplied(0, 0, Duration.ofDays(1));
            return null;
        }));
        failure(IllegalStateException.class, inCallback(() -> service.submitAndWait(2, appending("x"))));
        assertEquals(-1, client.getHighWaterMark(2));
    }

    @Test
    void aDeadlockedCallbackDoesNotAppendAgainWhenItIsRetried() throws InterruptedException {
        callbacks.onApply = transaction -> {
            if (transaction.getPartitionId() == 0) {
                appendTo(2).join();
            }
        };
        append(0, "x");
        for (int attempt = 0; attempt < 3; attempt++) {
            assertInstanceOf(IllegalStateException.class, callbacks.failures.take());
        }
        callbacks.onApply = transaction -> { };
        service.flushTransactions();
        assertEquals(0, client.getHighWaterMark(2));
    }

    @Test
    void aCallbackMayWaitForWhatDoesNotNeedItsThread() {
        service.flushTransactions();
        assertEquals(0, inCallback(() -> appendTo(1).join()).join());
        assertEquals("no", inCallback(() -> service.submit(1, builder -> "no").join().value()).join());
        assertEquals(0, inCallback(() -> client.append(2, new Draft("x")).join()).join());
        inCallback(() -> {
            client.flushTransactions();
            service.awaitApplied(0, 0, null);
            return null;
        }).join();
    }

    @Test
    void theThreadThatCompletesAppendsCannotWaitForOne() throws Exception {
        failure(IllegalStateException.class, after(() -> appendTo(0), id -> {
            // An append that commits before its call returns is complete without this thread.
            cluster.suspendFeeds();
            CompletableFuture<Long> pending = appendTo(1);
            cluster.resumeFeeds();
            return pending.join();
        }));
    }

    @Test
    void aContinuationMayWaitForWhatAnotherThreadCompletes() throws Exception {
        assertEquals(0, after(() -> service.submit(0, appending("x")), decided -> appendTo(1).join()).join());
        assertEquals(OptionalLong.of(0),
            after(() -> appendTo(0), id -> service.submit(2, appending("x")).join().transactionId()).join());
        after(() -> appendTo(0), id -> flush()).join();
    }

    @Test
    void theLastFreeThreadOfAPoolCannotWaitForADecision() throws Exception {
        failure(IllegalStateException.class, service.submit(0, outer -> service.submit(1, inner -> null).join()));
        failure(IllegalStateException.class,
            after(() -> service.submit(0, appending("x")), decided -> service.submit(1, inner -> null).join()));
    }

    @Test
    void aContextMaySubmitAnotherWhenNoPermitIsLeft() {
        service.submit(new TextContext("outer") {
            @Override
            public boolean execute(TransactionBuilder builder) {
                service.submit(new TextContext("inner"));
                return super.execute(builder);
            }
        });
        service.flushTransactions();
        assertEquals(List.of("inner", "outer"), read(FeedOptions.partition(0)).stream().sorted().toList());
    }
}
