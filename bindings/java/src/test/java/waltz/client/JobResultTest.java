package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Results of jobs that are tried, and handlers that end with a decision. */
class JobResultTest extends OnCluster {
    private static final PartitionLocalLock ORDER = new PartitionLocalLock("order", 17);
    private static final Duration MINUTE = Duration.ofMinutes(1);

    @TempDir
    Path folder;

    private final HikariDataSource pool = new HikariDataSource();
    private final WorkerOptions options = new WorkerOptions("charge").events("ordered").startAtBeginning().attempts(1);
    private final AtomicInteger charges = new AtomicInteger();
    private final AtomicInteger reads = new AtomicInteger();

    private final class Events extends AbstractClientCallbacksForJDBC {
        Events(boolean hasTrials) {
            super(pool, hasTrials ? new JdbcOptions().events("*") : untried());
        }

        @Override
        protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
            try (Statement statement = connection.createStatement()) {
                statement.execute("INSERT INTO events VALUES ('" + transaction.getEvent() + "')");
            }
        }
    }

    @BeforeEach
    void makeDatabaseAndOrder() throws SQLException {
        pool.setJdbcUrl("jdbc:sqlite:" + folder.resolve("test.db"));
        try (Connection connection = pool.getConnection(); Statement statement = connection.createStatement()) {
            statement.execute("CREATE TABLE events (event TEXT CHECK (event <> 'bad'))");
        }
        client.append(0, new Draft("").event("ordered")).join();
    }

    @AfterEach
    void closePool() throws Exception {
        pool.close();
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void aChargeIsRecordedAlthoughItsOrderExpiresDuringTheFinalDecision(boolean hasTrials) {
        Events database = new Events(hasTrials);
        try (WaltzClient service = new WaltzClient(database, cluster.config())) {
            service.worker(options, (job, result) -> {
                String receipt = callProvider(job.id());
                job.finishWith(builder -> {
                    try (Connection rows = database.snapshot(builder)) {
                        String event = isExpired(rows) ? "refund-due" : "paid";
                        builder.set(new Draft(receipt).event(event).writeLock(ORDER));
                        return null;
                    }
                });
            });
            service.waitForJobs(MINUTE);
        }
        assertEquals(List.of("refund-due"), results());
        assertEquals(1, charges.get());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void aResultThatTheDatabaseRefusesFailsItsAttempt(boolean isFinal) {
        Decision<Void> bad = builder -> {
            builder.set(new Draft("").event("bad"));
            return null;
        };
        try (WaltzClient service = new WaltzClient(new Events(true), cluster.config())) {
            service.worker(options,
                isFinal ? (job, result) -> job.finishWith(bad) : (job, result) -> bad.decide(result));
            assertJobFails("CHECK constraint failed");
            service.flushTransactions();
        }
    }

    @Test
    void aHandlerWithAResultAndAFinalDecisionFails() {
        try (Worker worker = client.worker(options, (job, result) -> {
            job.finishWith(appending(""));
            assertThrows(IllegalStateException.class, () -> job.finishWith(appending("")));
            result.set(new Draft("").event("paid"));
        })) {
            assertJobFails("set the result in the final decision");
        }
    }

    private void assertJobFails(String text) {
        String error = assertThrows(RefusedException.class, () -> client.waitForJobs(MINUTE)).getMessage();
        assertTrue(error.contains(text), error);
        assertEquals(List.of(), results());
    }

    private String callProvider(String idempotencyKey) {
        charges.incrementAndGet();
        return "receipt for " + idempotencyKey;
    }

    /** The order expires just after the first read. A tried decision's own thread must not wait for an append. */
    private boolean isExpired(Connection connection) throws SQLException, InterruptedException {
        try (Statement statement = connection.createStatement();
            ResultSet rows = statement.executeQuery("SELECT 1 FROM events WHERE event = 'expired'")) {
            boolean isExpired = rows.next();
            if (reads.incrementAndGet() == 1) {
                Draft expiry = new Draft("").event("expired").appendLock(ORDER);
                Thread rival = new Thread(() -> client.append(0, expiry).join());
                rival.start();
                rival.join();
            }
            return isExpired;
        }
    }

    private List<String> results() {
        Match results = new Match(List.of("paid", "refund-due", "bad"), List.of());
        return client.history(0, -1, results).transactions().stream().map(Transaction::getEvent).toList();
    }
}
