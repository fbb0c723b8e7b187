package waltz.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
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
        assertThrows(IllegalArgumentException.class, () -> client.worker(new WorkerOptions("charge"), (a, b) -> { }));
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
