package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

/** Each entrance of the Java client reaches the gate. The Rust tests cover the rules themselves. */
class GateTest extends OnCluster {
    @TempDir
    Path folder;

    private final HikariDataSource pool = new HikariDataSource();
    private Payments database;
    private WaltzClient service;
    private Entities<Long, String> wallets;
    private int workers;

    private final class Payments extends AbstractClientCallbacksForJDBC {
        Payments() {
            super(pool, new JdbcOptions().events("paid"));
        }

        @Override
        protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
            execute(connection, "INSERT INTO payments VALUES (1)");
        }
    }

    @BeforeEach
    void start() throws SQLException {
        pool.setJdbcUrl("jdbc:sqlite:" + folder.resolve("test.db"));
        try (Connection connection = pool.getConnection()) {
            execute(connection, "CREATE TABLE payments (cents INTEGER)");
        }
        database = new Payments();
        service = new WaltzClient(database, cluster.config());
        wallets = service.entities(new Sums.Wallets(), 1);
        client.append(0, new Draft("").event("ordered")).join();
    }

    @AfterEach
    void stop() {
        service.close();
        pool.close();
        database = null;
        service = null;
        wallets = null;
    }

    @Test
    void aMisspeltEventIsRefused() {
        List<Executable> writes = List.of(() -> service.append(0, draft("piad")).join(),
            () -> service.appendOnce(0, "name", draft("piad")).join(),
            () -> service.importRows(new ImportOptions("old"),
                List.of(new ImportRow("1", 0, draft("piad"))).iterator()),
            () -> service.submit(0, reading("piad")).join(),
            () -> wallets.decideWith("ada", (sum, attachments) -> {
                attachments.followedBy(draft("piad"));
                return Changes.of(List.of("1"), null);
            }));
        for (Executable write : writes) {
            String error = assertThrows(RuntimeException.class, write).toString();
            assertTrue(error.contains("piad:ignored"), error);
        }
        assertEquals(List.of(), client.history(0, -1, new Match(List.of("piad", "wallet"), List.of())).transactions());
    }

    @Test
    void aResultThatBreaksARuleParksItsJob() {
        assertParkedAtOnce("piad:ignored", (job, result) -> reading("piad").decide(result));
        assertParkedAtOnce("no read or write lock", (job, result) -> reading("paid").decide(result));
        assertParkedAtOnce("no read or write lock", (job, result) -> job.finishWith(reading("paid")));
    }

    @Test
    void aWriteInAHandlerNeedsAName() {
        assertParkedAtOnce("within(job)", (job, result) -> service.append(0, draft("paid")).join());
        assertParkedAtOnce("within(job)", (job, result) -> Sums.add(wallets, "ada", 1));
        assertParkedAtOnce("within(job)", (job, result) -> service.submit(0, builder -> {
            builder.set(draft("paid"));
            return null;
        }).join());
    }

    @Test
    void aHandlerMayMakeNamedWritesAndItsFinalDecisionMayUseEntities() {
        assertEquals(List.of(), runJob((job, result) -> {
            service.appendOnce(0, job.id() + " fee", draft("paid")).join();
            wallets.decide("ada", NamedRequest.of(job.id() + " bonus"), sum -> Changes.of(List.of("10"), null));
            job.finishWith(builder -> Sums.add(wallets.within(job), "bo", 1));
        }));
        assertEquals(List.of(10L, 1L), List.of(wallets.read("ada"), wallets.read("bo")));
    }

    @Test
    void anEntityMayNotDecrypt() throws SQLException {
        Vault vault = client.vault(new SqlKeyStore(pool));
        String secret = vault.encrypt("ada", new byte[] {1});
        Entities<Long, String> customers = service.entities(new Sums("customer") {
            @Override
            public Long apply(Long sum, String change) {
                return sum + vault.decrypt(secret).orElseThrow()[0];
            }
        }, 1);
        String error = assertThrows(IllegalArgumentException.class,
            () -> customers.decide("ada", sum -> Changes.of(List.of("1"), null))).getMessage();
        assertTrue(error.contains("must not decrypt"), error);
    }

    private static Draft draft(String event) {
        return new Draft("1").event(event);
    }

    private static void execute(Connection connection, String sql) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            statement.execute(sql);
        }
    }

    /** Reads the database, and appends without a lock. */
    private Decision<Void> reading(String event) {
        return builder -> {
            try (Connection rows = database.snapshot(builder)) {
                execute(rows, "SELECT count(*) FROM payments");
            }
            builder.set(draft(event));
            return null;
        };
    }

    /** Runs the only job of a new worker, and returns it if it has failed. */
    private List<FailedJob> runJob(JobHandler handler) {
        String name = "charge-" + workers++;
        try (Worker worker = service.worker(new WorkerOptions(name).events("ordered").startAtBeginning(), handler)) {
            return service.waitForJobs(Duration.ofMinutes(1), JobFailures.RETURN).stream()
                .filter(job -> job.worker().equals(name)).toList();
        }
    }

    private void assertParkedAtOnce(String reason, JobHandler handler) {
        FailedJob job = runJob(handler).getFirst();
        assertTrue(job.parked() && job.attempts() == 1 && job.error().contains(reason), job::toString);
    }
}
