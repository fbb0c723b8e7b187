package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** The deadlines and results of decisions, and the threads that they run on. */
class DecisionTest extends OnCluster {
    private static final CallLimits SHORT = CallLimits.of(Duration.ofMillis(300));

    private static void assertTimesOut(CompletableFuture<?> future) {
        ExecutionException failure = assertThrows(ExecutionException.class, () -> future.get(30, TimeUnit.SECONDS));
        assertInstanceOf(ClientTimeoutException.class, failure.getCause());
    }

    @Test
    void deadlinesFireWhileEveryThreadIsBlockedAndLateDecisionsAreNotAppended() throws Exception {
        CompletableFuture<Void> started = new CompletableFuture<>();
        CompletableFuture<Void> unblock = new CompletableFuture<>();
        AtomicInteger executions = new AtomicInteger();
        Decision<Void> blocking = builder -> {
            executions.incrementAndGet();
            builder.set(new Draft("late"));
            started.complete(null);
            return unblock.join();
        };
        try (WaltzClient service = new WaltzClient(cluster.config(Map.of("client.numTransactionRetryThreads", 1)))) {
            service.submit(0, builder -> null).join();
            try {
                var running = service.submit(0, CallLimits.of(Duration.ofSeconds(2)), blocking);
                CompletableFuture.anyOf(started, running).join();
                assertTimesOut(service.submit(0, SHORT, blocking));
                assertTimesOut(running);
            } finally {
                unblock.complete(null);
            }
            assertEquals(OptionalLong.of(0), service.submit(0, appending("on time")).join().transactionId());
        }
        assertEquals(List.of("on time"), read(FeedOptions.partition(0)));
        assertEquals(1, executions.get());
    }

    @Test
    void submitAndWaitRunsEveryExecutionOnTheCallersThread() {
        append(0, "open");
        cluster.failLocks(2);
        List<Thread> threads = new ArrayList<>();
        Decided<Boolean> decided = client.submitAndWait(0, builder -> {
            builder.set(new Draft("paid").writeLock(ACCOUNT));
            return threads.add(Thread.currentThread());
        });
        assertEquals(new Decided<>(true, OptionalLong.of(1)), decided);
        assertEquals(List.of(Thread.currentThread(), Thread.currentThread(), Thread.currentThread()), threads);
        assertEquals(new Decided<>("no", OptionalLong.empty()), client.submitAndWait(0, builder -> "no"));
    }

    @Test
    void submitAndWaitThrowsWhatTheDecisionThrows() {
        assertThrows(ArithmeticException.class, () -> client.submitAndWait(0, builder -> {
            throw new ArithmeticException();
        }));
        Throwable wrapped = assertThrows(WaltzClientRuntimeException.class, () -> client.submitAndWait(0, builder -> {
            throw new IOException();
        }));
        assertInstanceOf(IOException.class, wrapped.getCause());
    }

    @Test
    void submitAndWaitNeverAppendsALateDecision() {
        client.flushTransactions();
        assertThrows(ClientTimeoutException.class, () -> client.submitAndWait(0, SHORT, builder -> {
            Thread.sleep(SHORT.timeout().toMillis() + 1);
            return appending("late").decide(builder);
        }));
        assertEquals(0, append(0, "on time"));
    }

    @Test
    void anInterruptAfterTheExecutionLeavesTheDecisionInDoubt() {
        client.flushTransactions();
        cluster.suspendFeeds();
        assertThrows(InDoubtException.class, () -> client.submitAndWait(0, builder -> {
            Thread.currentThread().interrupt();
            return appending("x").decide(builder);
        }));
        assertTrue(Thread.interrupted());
    }

    @Test
    void aDeadlineEndsTheWaitForABlockedCallback() throws Exception {
        CompletableFuture<Void> unblock = new CompletableFuture<>();
        InMemoryCallbacks callbacks = new InMemoryCallbacks();
        callbacks.onApply = transaction -> unblock.join();
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config())) {
            service.flushTransactions();
            try {
                var decided = service.submit(0, CallLimits.of(Duration.ofSeconds(2)), appending("x"));
                assertTrue(decided.get(30, TimeUnit.SECONDS).committedButNotApplied());
            } finally {
                unblock.complete(null);
            }
        }
    }

    @Test
    void theResultSaysWhenATransactionIsCommittedButNotApplied() {
        InMemoryCallbacks callbacks = new InMemoryCallbacks();
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config())) {
            assertFalse(service.submit(0, appending("applied")).join().committedButNotApplied());
            assertFalse(service.submit(0, builder -> null).join().committedButNotApplied());
            callbacks.onApply = transaction -> {
                throw new IllegalStateException("the database is full");
            };
            Decided<Void> decided = service.submit(0, appending("not applied")).join();
            assertTrue(decided.committedButNotApplied());
            assertTrue(decided.toString().contains("committed but not applied"));
            assertTrue(service.submitAndWait(1, appending("not applied")).committedButNotApplied());

            Decided<Void> equal = new Decided<>(null, OptionalLong.of(1));
            assertEquals(equal, decided);
            assertFalse(equal.committedButNotApplied());
            assertEquals(2, Decided.class.getRecordComponents().length);

            assertThrows(ClientTimeoutException.class, () -> service.awaitApplied(0, 1, Duration.ofMillis(50)));
            callbacks.onApply = transaction -> { };
            service.awaitApplied(0, 1, Duration.ofMinutes(1));
            assertEquals(1, callbacks.getClientHighWaterMark(0));
        }
    }
}
