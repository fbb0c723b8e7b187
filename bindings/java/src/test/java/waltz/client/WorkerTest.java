package waltz.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** Workers, timers and messages. The guide shows parts of this file. */
class WorkerTest extends OnCluster {
    private final Set<String> idempotencyKeys = ConcurrentHashMap.newKeySet();

    @Test
    void failedJobsAreRetriedInTheOrderOfTheirKey() throws Exception {
        Worker charge = client.worker(new WorkerOptions("charge").events("ordered").key("payee"), (job, result) -> {
            String receipt = callProvider(job.transaction().getData(), job.id());
            result.set(new Draft(receipt).event("charged"));
        });
        for (String order : List.of("1", "2")) {
            client.append(0, new Draft(order).event("ordered").label("payee", "ada")).join();
        }
        assertEquals(List.of("1", "2"), await(0, "charged", 2));
        assertEquals(2, idempotencyKeys.size());
        assertEquals(Map.of(), charge.problems());
        charge.close();
        WorkerOptions otherKey = new WorkerOptions("charge").events("ordered").key("payer");
        assertThrows(IllegalArgumentException.class, () -> client.worker(otherKey, (job, result) -> { }));
    }

    @Test
    void aTimerFiresUnlessItIsCancelled() throws Exception {
        byte[] data = new byte[0];
        client.worker(new WorkerOptions("expire"), (job, result) -> result.set(new Draft(job.key()).event("expired")));
        JobTimer expiry = new JobTimer("expire", "reservation-17");
        Draft reserve = new Draft(data).event("reserved").followedBy(expiry.after(Duration.ofMinutes(15), data));
        Draft capture = new Draft(data).event("captured").followedBy(expiry.cancel());
        client.append(0, reserve).join();
        client.append(0, capture).join();
        client.append(0, new JobTimer("expire", "later").at(Instant.now().plusSeconds(3000), data)).join();
        client.append(1, reserve).join();
        cluster.advanceClock(Duration.ofHours(1));
        assertEquals(List.of("later"), await(0, "expired", 1));
        assertEquals(List.of("reservation-17"), await(1, "expired", 1));
    }

    @Test
    void aMessageBecomesAJobInAnotherPartition() throws Exception {
        byte[] data = "25".getBytes(UTF_8);
        client.worker(new WorkerOptions("credit"), (job, result) -> {
            result.set(new Draft(job.transaction().getData()).event("received"));
        });
        client.append(0, new Draft(data).event("sent").followedBy(Worker.message("credit", 1, "bo", data))).join();
        assertEquals(List.of("25"), await(1, "received", 1));
    }

    @Test
    void theResultOfAHungHandlerIsRefused() throws Exception {
        CountDownLatch retried = new CountDownLatch(1);
        WorkerOptions options = new WorkerOptions("slow").events("ordered").timeout(Duration.ofMillis(500));
        try (Worker worker = client.worker(options.backoff(Duration.ZERO), (job, result) -> {
            if (job.attempt() > 1) {
                retried.countDown();
            }
            retried.await();
            result.set(new Draft(job.attempt() > 1 ? "retry" : "first").event("charged"));
        })) {
            client.append(0, new Draft("").event("ordered")).join();
            await(0, "charged", 1);
        }
        assertEquals(List.of("retry"), await(0, "charged", 1));
    }

    @Test
    void aHigherVersionChangesTheKeyToANestedField() throws Exception {
        JobHandler handler = (job, result) -> {
            if (job.key().equals("ada")) {
                throw new IOException("the card has expired");
            }
            result.set(new Draft(job.key()).event("charged"));
        };
        WorkerOptions options = new WorkerOptions("charge").events("ordered").attempts(1);
        client.worker(options, handler).close();
        assertThrows(IllegalArgumentException.class, () -> client.worker(options.key("customer.id"), handler));
        client.worker(options.version(1), handler);
        for (String customer : List.of("ada", "bo")) {
            client.append(0, new Draft("{\"customer\": {\"id\": \"" + customer + "\"}}").event("ordered")).join();
        }
        assertEquals(List.of("bo"), await(0, "charged", 1));
    }

    @Test
    void closingTheClientStopsAllWorkersBeforeItWaits() throws Exception {
        CountDownLatch started = new CountDownLatch(3);
        CountDownLatch finish = new CountDownLatch(1);
        WaltzClient service = new WaltzClient(cluster.config());
        for (int number = 0; number < 3; number++) {
            service.worker(new WorkerOptions("idle-" + number), (job, result) -> { });
            WorkerOptions slow = new WorkerOptions("slow-" + number).events("ordered").timeout(Duration.ofHours(1));
            service.worker(slow, (job, result) -> {
                started.countDown();
                finish.await();
                result.set(new Draft(job.transaction().getData()).event("charged"));
            });
        }
        client.append(0, new Draft("running").event("ordered")).join();
        started.await();
        Thread closing = new Thread(() -> service.close(Duration.ofHours(1)));
        closing.start();
        until(() -> Thread.getAllStackTraces().keySet().stream().noneMatch(it -> it.getName().contains("-idle-")));
        client.append(0, new Draft("late").event("ordered")).join();
        finish.countDown();
        closing.join();
        assertEquals(List.of("running", "running", "running"), await(0, "charged", 0));
    }

    @Test
    void aHandlerCanCloseItsWorker() throws Exception {
        CompletableFuture<Worker> worker = new CompletableFuture<>();
        CountDownLatch closed = new CountDownLatch(1);
        WorkerOptions options = new WorkerOptions("once").events("ordered").timeout(Duration.ofHours(1));
        worker.complete(client.worker(options, (job, result) -> {
            worker.join().close();
            closed.countDown();
        }));
        client.append(0, new Draft("").event("ordered")).join();
        closed.await();
    }

    @Test
    void timersAndMessagesNameTheirWorker() {
        JobTimer timer = new JobTimer("w", "t");
        byte[] data = new byte[0];
        Stream<Draft> drafts = Stream.of(
            timer.after(Duration.ZERO, data), timer.at(Instant.EPOCH, data), Worker.message("w", 1, "k", data),
            timer.cancel());
        assertEquals(List.of("w", "w", "w", ""),
            drafts.map(one -> Transaction.of(0, 0, one).getLabels().getOrDefault("worker", "")).toList());
    }

    @Test
    void aTimeThatNeverComesIsRefusedAndAPastOneMeansNow() throws Exception {
        JobTimer timer = new JobTimer("expire", "t");
        byte[] data = new byte[0];
        Duration tooLong = Duration.ofDays(1001 * 365);
        for (Duration delay : List.of(tooLong, ChronoUnit.FOREVER.getDuration())) {
            assertThrows(IllegalArgumentException.class, () -> timer.after(delay, data));
        }
        for (Instant time : List.of(Instant.now().plus(tooLong), Instant.MAX)) {
            assertThrows(IllegalArgumentException.class, () -> timer.at(time, data));
        }
        assertThrows(NullPointerException.class, () -> timer.after(null, data));
        assertThrows(NullPointerException.class, () -> timer.at(null, data));

        client.worker(new WorkerOptions("expire"), (job, result) -> {
            Draft longest = new JobTimer("expire", job.key()).after(Duration.ofDays(1000 * 365), data);
            result.set(new Draft(job.key()).event("expired").followedBy(longest));
        });
        client.append(0, new JobTimer("expire", "a").after(Duration.ofSeconds(-1), data)).join();
        client.append(0, new JobTimer("expire", "b").after(Duration.ofSeconds(Long.MIN_VALUE), data)).join();
        client.append(0, new JobTimer("expire", "c").at(Instant.MIN, data)).join();
        assertEquals(Set.of("a", "b", "c"), Set.copyOf(await(0, "expired", 3)));
    }

    /** Fails the first call with each key. */
    private String callProvider(byte[] order, String idempotencyKey) throws IOException {
        if (idempotencyKeys.add(idempotencyKey)) {
            throw new IOException("the provider is unavailable");
        }
        return new String(order, UTF_8);
    }

    private List<String> await(int partition, String event, int count) throws Exception {
        Match query = new Match(List.of(event), List.of());
        until(() -> client.history(partition, -1, query).transactions().size() >= count);
        return client.history(partition, -1, query).transactions().stream()
            .map(one -> one.getTransactionData(Serializer.UTF_8)).toList();
    }
}
