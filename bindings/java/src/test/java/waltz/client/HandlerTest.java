package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.logging.Filter;
import java.util.logging.Logger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Handlers that hang, block {@code apply} or throw awkward exceptions. */
class HandlerTest extends OnCluster {
    private static final Logger LOGGER = Logger.getLogger("waltz");

    private final WorkerOptions options = new WorkerOptions("w").events("placed").backoff(Duration.ZERO);
    /** Ends the handlers that hang. */
    private final CountDownLatch release = new CountDownLatch(1);
    private final List<String> log = new CopyOnWriteArrayList<>();
    private final Set<Thread> threads = ConcurrentHashMap.newKeySet();
    /** Records each entry, and keeps it off the console. */
    private final Filter recording = entry -> !log.add(entry.getMessage());

    @BeforeEach
    void recordTheLog() {
        LOGGER.setFilter(recording);
    }

    @AfterEach
    void endTheHandlers() {
        release.countDown();
        LOGGER.setFilter(null);
    }

    @Test
    void aHandlerThatHangsIsParkedAndReportedWhileOtherJobsFinish() throws Exception {
        hangWith(8);
    }

    @Test
    void aHandlerThatHangsDoesNotUseUpTheOnlyThread() throws Exception {
        hangWith(1);
    }

    private void hangWith(int concurrency) throws Exception {
        client.worker(options.concurrency(concurrency).timeout(Duration.ofSeconds(1)), (job, result) -> {
            if (textOf(job.transaction()).equals("hang")) {
                release.await();
            }
            result.set(new Draft(job.transaction().getData()).event("paid"));
        });
        place(client, "hang");
        IntStream.range(0, 10).forEach(order -> place(client, order));
        until(() -> paid(client).size() == 10 && gauge(client, "parked") == 1);
        until(() -> gauge(client, "stuck") == 2 && handlerThreads() == concurrency + 2 && timeouts() >= 2);
        until(() -> !client.getHealth().healthy());
        assertTrue(client.getHealth().problem().contains(client.getWorkerProblems().get("w")));

        release.countDown();
        until(() -> gauge(client, "stuck") == 0 && handlerThreads() == concurrency && client.getHealth().healthy());
        assertEquals(Map.of(), client.getWorkerProblems());
        place(client, "last");
        until(() -> paid(client).contains("last"));
        assertFalse(paid(client).contains("hang"));
    }

    @Test
    void closingDoesNotWaitForAStuckThreadAndItsTimeoutIsLoggedOnce() throws Exception {
        Worker worker =
            client.worker(options.attempts(1).timeout(Duration.ofMillis(100)), (job, result) -> release.await());
        place(client, "hang");
        until(() -> gauge(client, "parked") == 1 && timeouts() > 0);
        worker.close();
        client.close(Duration.ofHours(1));
        until(() -> handlerThreads() == 1);
        assertEquals(1, timeouts(), log::toString);
    }

    @Test
    void aResultThatIsDroppedBecauseItsTimerWasCancelledIsLogged() throws Exception {
        CountDownLatch started = new CountDownLatch(1);
        Worker worker = client.worker(options, (job, result) -> {
            started.countDown();
            release.await();
            result.set(new Draft("").event("paid"));
        });
        JobTimer timer = new JobTimer("w", "reservation");
        client.append(0, timer.after(Duration.ZERO, new byte[0])).join();
        started.await();
        client.append(0, timer.cancel()).join();
        release.countDown();
        until(() -> log.stream().anyMatch(entry -> entry.contains("cancelled")));
        worker.close();
        assertEquals(List.of(), paid(client));
    }

    @Test
    void aHandlerThatBlocksApplyForLongerThanTheLeaseRunsOnce() throws Exception {
        assumeLongRun();
        Set<Object> greeted = ConcurrentHashMap.newKeySet();
        List<Job> runs = new CopyOnWriteArrayList<>();
        List<WaltzClient> services = new ArrayList<>();
        for (int count = 0; count < 2; count++) {
            InMemoryCallbacks database = new InMemoryCallbacks();
            database.onApply = transaction -> {
                synchronized (database) {
                    transaction.getData();
                }
            };
            services.add(new WaltzClient(database, cluster.config()));
            services.get(count).worker(options.lease(Duration.ofMillis(1500)), (job, result) -> {
                greeted.add(database);
                if (textOf(job.transaction()).equals("block")) {
                    runs.add(job);
                    synchronized (database) {
                        Thread.sleep(5000);
                    }
                    result.set(new Draft("").event("paid"));
                }
            });
        }
        while (greeted.size() < 2) {
            place(client, "hello");
            Thread.sleep(20);
        }
        place(client, "block");
        until(() -> !paid(client).isEmpty() || runs.size() > 1);
        services.forEach(WaltzClient::close);
        assertEquals(1, runs.size());
    }

    @Test
    void anAwkwardExceptionFailsTheAttemptAndEndsNoThread() throws Exception {
        LOGGER.setFilter(entry -> entry.getThrown() != null && entry.getThrown().toString().isEmpty());
        failFirstAttempts(client, List.of(
            (job, result) -> {
                throw new Exception() {
                    @Override
                    public String getMessage() {
                        throw new IllegalStateException("there is no message");
                    }
                };
            },
            (job, result) -> {
                throw new Exception() {
                    @Override
                    public String toString() {
                        return null;
                    }
                };
            },
            (job, result) -> {
                throw new Exception() {
                    @Override
                    public String getMessage() {
                        return toString();
                    }
                };
            },
            throwing(null),
            throwing("\ud800"),
            throwing("a\0b"),
            throwing("\u00e9".repeat(2_000_000)),
            (job, result) -> recurse(),
            (job, result) -> {
                Thread.currentThread().interrupt();
                throw new InterruptedException();
            }));
    }

    @Test
    void aFailingLoggerOrTraceHookEndsNoThread() throws Exception {
        LOGGER.setFilter(entry -> {
            throw new IllegalStateException("the log's disk is full");
        });
        Tracing broken = new Tracing() {
            @Override
            public Map<String, String> capture() {
                throw new UnsupportedOperationException("this test's hook is broken");
            }

            @Override
            public Scope activate(Map<String, String> labels) {
                throw new UnsupportedOperationException("this test's hook is broken");
            }

            @Override
            public Scope activate(Transaction transaction) {
                return activate(Map.of());
            }
        };
        try (WaltzClient service = new WaltzClient(cluster.config().withTracing(broken))) {
            failFirstAttempts(service, List.of(throwing("declined"), throwing("declined")));
        }
    }

    /** Runs one job for each of the handlers, which fails its first attempt. One thread has to finish them all. */
    private void failFirstAttempts(WaltzClient service, List<JobHandler> failures) throws Exception {
        service.worker(options.concurrency(1), (job, result) -> {
            threads.add(Thread.currentThread());
            assertFalse(Thread.currentThread().isInterrupted());
            if (job.attempt() == 1) {
                failures.get(Integer.parseInt(textOf(job.transaction()))).handle(job, result);
            }
            result.set(new Draft("attempt " + job.attempt()).event("paid"));
            Thread.currentThread().interrupt();
        });
        IntStream.range(0, failures.size()).forEach(index -> place(client, index));
        until(() -> paid(client).size() == failures.size());
        assertEquals(Collections.nCopies(failures.size(), "attempt 2"), paid(client));
        assertEquals(1, threads.size());
    }

    private static JobHandler throwing(String message) {
        return (job, result) -> {
            throw new Exception(message);
        };
    }

    private static int recurse() {
        return recurse() + 1;
    }

    /** How many timeouts were logged. The entry about a parked job repeats its last error, and does not count. */
    private long timeouts() {
        return log.stream().filter(entry -> entry.contains("did not finish") && !entry.contains("parked")).count();
    }

    private static void place(WaltzClient producer, Object order) {
        producer.append(0, new Draft(order.toString()).event("placed")).join();
    }

    private static String textOf(Transaction transaction) {
        return transaction.getTransactionData(Serializer.UTF_8);
    }

    private static List<String> paid(WaltzClient reader) {
        History found = reader.history(0, -1, new Match(List.of("paid"), List.of()));
        return found.transactions().stream().map(HandlerTest::textOf).toList();
    }

    private static long gauge(WaltzClient service, String name) {
        return service.getMetrics().stream().filter(metric -> metric.name().equals("waltz_client_worker_" + name))
            .flatMap(metric -> metric.samples().stream()).mapToLong(Metric.Sample::value).sum();
    }

    private static long handlerThreads() {
        return Thread.getAllStackTraces().keySet().stream().filter(it -> it.getName().equals("waltz-w")).count();
    }
}
