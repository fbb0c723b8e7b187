package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static waltz.client.Sums.add;

import java.sql.Connection;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicReference;
import java.util.logging.Logger;
import java.util.logging.SimpleFormatter;
import org.h2.jdbcx.JdbcConnectionPool;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Whatever the application throws, and whatever the methods of its exception do, fails only its own call. */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class AwkwardExceptionTest extends OnCluster {
    private static final Logger LOGGER = Logger.getLogger("waltz");

    private final List<String> log = new CopyOnWriteArrayList<>();
    private final List<Throwable> awkward = List.of(new NoMessage(), new Recursive(), new StackOverflowError());

    private static final class NoMessage extends RuntimeException {
        private static final long serialVersionUID = 1;

        @Override
        public String getMessage() {
            throw new IllegalStateException("there is no message");
        }

        @Override
        public synchronized Throwable getCause() {
            throw new IllegalStateException("there is no cause");
        }
    }

    /** A checked exception, which code in Kotlin can throw anywhere. */
    private static final class Recursive extends Exception {
        private static final long serialVersionUID = 1;

        @Override
        public String toString() {
            return "a " + this;
        }
    }

    @SuppressWarnings("unchecked")
    private static <T, E extends Throwable> T raise(Throwable error) throws E {
        throw (E) error;
    }

    /** Checks that a call has failed with the application's exception, or with a wrapper of it. */
    private static void assertCausedBy(Throwable expected, Throwable thrown) {
        assertTrue(thrown == expected || thrown.getCause() == expected, thrown.getClass().getName());
    }

    @BeforeEach
    void formatTheLog() {
        LOGGER.setFilter(entry -> !log.add(new SimpleFormatter().format(entry)));
    }

    @AfterEach
    void restoreTheLog() {
        LOGGER.setFilter(null);
    }

    @Test
    void theThreadOfEntitiesSurvivesAllOfTheirCode() {
        AtomicReference<Map.Entry<String, Throwable>> failing = new AtomicReference<>(Map.entry("", new Error()));
        Entities<Long, String> sums = client.entities(new Sums("sum") {
            private <T> T unlessFailing(String method, T result) {
                return failing.get().getKey().equals(method) ? raise(failing.get().getValue()) : result;
            }

            @Override
            public Long initial() {
                return unlessFailing("initial", super.initial());
            }

            @Override
            public Long apply(Long sum, String change) {
                return unlessFailing("apply", super.apply(sum, change));
            }

            @Override
            public Long copy(Long sum) {
                return unlessFailing("copy", sum);
            }
        }, 1);
        for (Throwable error : awkward) {
            for (String method : List.of("initial", "apply", "copy")) {
                String key = method + error.getClass();
                failing.set(Map.entry(method, error));
                String message = assertThrows(RuntimeException.class, () -> add(sums, key, 1)).getMessage();
                assertTrue(message.contains(error.getClass().getName()), message);
                failing.set(Map.entry("", error));
                assertEquals(2, add(sums, key, 2));
            }
            assertCausedBy(error, assertThrows(Throwable.class, () -> sums.decide("a", sum -> raise(error))));
        }
    }

    @Test
    void aStageOfAnAppendEndsNoThreadAndSkipsNoOtherStage() {
        for (Throwable error : awkward) {
            cluster.suspendFeeds();
            CompletableFuture<Long> appended = client.append(0, new Draft("first"));
            CompletableFuture<Long> other = appended.thenApply(id -> id);
            appended.thenApply(id -> raise(error));
            cluster.resumeFeeds();
            assertEquals(other.join() + 1, append(0, "second"));
        }
    }

    @Test
    void aDecisionFailsItsFutureAndAllOfItsStages() {
        for (Throwable error : awkward) {
            CompletableFuture<Void> isChained = new CompletableFuture<>();
            var future = client.submit(0, builder -> {
                isChained.join();
                return raise(error);
            });
            var stage = future.thenApply(Decided::value);
            isChained.complete(null);
            assertCausedBy(error, failure(Throwable.class, stage));
            assertCausedBy(error, failure(Throwable.class, future));
            assertCausedBy(error, assertThrows(Throwable.class, () -> client.submitAndWait(0, it -> raise(error))));
        }
    }

    @Test
    void aDatabaseReportsWhatApplyHasThrownAndTheLogNamesIt() throws Exception {
        BlockingQueue<Throwable> pending = new LinkedBlockingQueue<>(awkward);
        List<Throwable> reported = new CopyOnWriteArrayList<>();
        JdbcConnectionPool pool = JdbcConnectionPool.create("jdbc:h2:mem:" + UUID.randomUUID(), "", "");
        var callbacks = new AbstractClientCallbacksForJDBC(pool, untried()) {
            @Override
            protected void applyTransaction(Transaction transaction, Connection connection) {
                if (!pending.isEmpty()) {
                    raise(pending.remove());
                }
            }

            @Override
            public void uncaughtException(int partitionId, long transactionId, Throwable exception) {
                reported.add(exception);
                super.uncaughtException(partitionId, transactionId, exception);
            }
        };
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config())) {
            service.awaitApplied(0, append(0, "x"), Duration.ofMinutes(1));
        } finally {
            pool.dispose();
        }
        List<String> entries = new ArrayList<>(log);
        entries.removeIf(entry -> !entry.contains("failed to apply, and will be retried"));
        for (int index = 0; index < awkward.size(); index++) {
            assertCausedBy(awkward.get(index), reported.get(index));
            assertTrue(entries.get(index).contains(awkward.get(index).getClass().getName()), entries.get(index));
        }
    }

    @Test
    void aTracingHookEndsNoThreadOfAWorker() {
        Tracing broken = new Tracing() {
            @Override
            public Map<String, String> capture() {
                return Map.of();
            }

            @Override
            public Scope activate(Map<String, String> labels) {
                return () -> { };
            }

            @Override
            public Scope activate(String worker, Job job) {
                return raise(new Recursive());
            }
        };
        try (WaltzClient traced = new WaltzClient(cluster.config().withTracing(broken))) {
            CompletableFuture<Job> handled = new CompletableFuture<>();
            traced.worker(new WorkerOptions("w").events("placed"), (job, result) -> handled.complete(job));
            client.append(0, new Draft("").event("placed")).join();
            assertEquals(1, handled.join().attempt());
        }
    }
}
