package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/** Workers whose processes are replaced or broken, and failures that handlers or tests intend. */
class WorkerFailuresTest extends OnCluster {
    private static final Duration HOUR = Duration.ofHours(1);
    private static final Duration MINUTE = Duration.ofMinutes(1);
    private final BlockingQueue<Integer> attempts = new LinkedBlockingQueue<>();

    /** After a crash, the next process would wait for half of this lease. */
    private static WorkerOptions options() {
        return new WorkerOptions("charge").events("ordered").startAtBeginning().timeout(HOUR).lease(HOUR);
    }

    @Test
    void aCloseThatGivesUpAJobHandsItOverAtOnce() throws Exception {
        CountDownLatch finish = new CountDownLatch(1);
        client.append(0, new Draft("").event("ordered")).join();
        try {
            for (int round = 0; round < 3; round++) {
                Worker worker = client.worker(options(), (job, result) -> {
                    attempts.add(job.attempt());
                    finish.await();
                });
                assertEquals(1, attempts.poll(1, TimeUnit.MINUTES));
                assertEquals(Map.of(), worker.problems());
                worker.drain(Duration.ZERO);
            }
        } finally {
            finish.countDown();
        }
    }

    @Test
    void aFinalFailureParksItsJobAndATestCanExpectFailures() {
        client.worker(options().key("case").backoff(HOUR), (job, result) -> {
            switch (job.key()) {
                case "outage" -> throw new IOException("unreachable");
                case "handler" -> throw new FinalFailureException("declined");
                default -> job.finishWith(builder -> {
                    throw new FinalFailureException("declined");
                });
            }
        });
        for (String key : List.of("handler", "decision", "outage", "outage")) {
            client.append(0, new Draft("").event("ordered").label("case", key)).join();
        }
        List<FailedJob> failed = client.waitForJobs(MINUTE, JobFailures.RETURN);
        assertEquals(List.of("handler 1 true", "decision 1 true", "outage 1 false"),
            failed.stream().map(job -> job.key() + " " + job.attempts() + " " + job.parked()).toList());
    }

    @Test
    void aRenamedWorkerNeedsAStart() {
        client.append(0, new Draft("").event("ordered")).join();
        WorkerOptions renamed = new WorkerOptions("bill").events("ordered");
        JobHandler handler = (job, result) -> attempts.add(job.attempt());
        Exception error = assertThrows(IllegalArgumentException.class, () -> client.worker(renamed, handler));
        assertTrue(error.getMessage().contains("the log already has its events"), error.getMessage());
        client.worker(renamed.startAtEnd(), handler);
        client.waitForJobs(MINUTE);
        assertEquals(List.of(), List.copyOf(attempts));
    }

    @Test
    void theErrorOfAJobStaysOutOfTheLog() {
        client.worker(new WorkerOptions("mail").events("ordered").attempts(1), (job, result) -> {
            throw new IOException("550 no such user ada@example.com");
        });
        client.append(0, new Draft("").event("ordered")).join();
        assertTrue(client.waitForJobs(MINUTE, JobFailures.RETURN).get(0).error().contains("ada@example.com"));
        assertFalse(read(FeedOptions.partition(0)).toString().contains("ada@example.com"));
    }

    @Test
    void aJobHasItsExactKeyOrIsParked() {
        List<String> keys = new CopyOnWriteArrayList<>();
        client.worker(new WorkerOptions("credit").events("paid").key("k"), (job, result) -> keys.add(job.key()));
        String awkward = "{\"x\": NaN, \"s\": \"\\ud83d\", \"k\": 12345678901234567890123}";
        List.of(awkward, "{\"k\": NaN}").forEach(data -> client.append(0, new Draft(data).event("paid")).join());
        List<FailedJob> failed = client.waitForJobs(MINUTE, JobFailures.RETURN);
        assertEquals(List.of("12345678901234567890123"), keys);
        assertTrue(failed.get(0).parked() && failed.get(0).error().contains("key can't be read"), failed::toString);
    }
}
