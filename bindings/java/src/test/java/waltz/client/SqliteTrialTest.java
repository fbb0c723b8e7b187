package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static waltz.client.OnDatabaseServer.execute;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

/** The rules of trials that are the same with every driver, and those for SQLite's single writer. */
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class SqliteTrialTest extends OnCluster {
    private static final String NOTES = "SELECT group_concat(text, ' ') FROM note";

    private final HikariDataSource pool = new HikariDataSource();
    private Notes notes;
    private WaltzClient service;

    private class Notes extends AbstractClientCallbacksForJDBC {
        final AtomicInteger applies = new AtomicInteger();
        volatile Transaction latest;

        Notes() {
            super(pool, new JdbcOptions().events("*", Vault.ERASED).trials("notes"));
        }

        @Override
        protected void applyTransaction(Transaction transaction, Connection rows) throws SQLException {
            applies.incrementAndGet();
            latest = transaction;
            String text = transaction.getTransactionData(Serializer.UTF_8);
            Object value = switch (text) {
                case "id" -> transaction.transactionId;
                case "time" -> transaction.getTime();
                case "attempt" -> transaction.reqId;
                default -> text;
            };
            execute(rows, "INSERT INTO note VALUES ('" + value + "')");
        }
    }

    @BeforeEach
    void startService(@TempDir Path folder) throws SQLException {
        pool.setJdbcUrl("jdbc:sqlite:" + folder.resolve("notes.db"));
        query("CREATE TABLE note (text TEXT UNIQUE)");
        notes = new Notes();
        service = new WaltzClient(notes, cluster.config());
        service.flushTransactions();
    }

    @AfterEach
    void stopService() throws Exception {
        service.close();
        pool.close();
        service = null;
        notes = null;
    }

    private String query(String sql) throws SQLException {
        try (Connection rows = pool.getConnection()) {
            return execute(rows, sql);
        }
    }

    @Test
    void aTransactionWhoseGuessesAreNotReadIsAppliedOnce() {
        // A trial also rolls back if the log is slow to answer.
        assertTrue(IntStream.range(0, 10).anyMatch(number -> {
            notes.applies.set(0);
            service.submitAndWait(0, appending("note " + number));
            return notes.applies.get() == 1;
        }));
    }

    @Test
    void noGuessReachesARowOrALaterReader() throws SQLException {
        service.submitAndWait(0, appending("time"));
        service.submitAndWait(0, appending("attempt"));
        service.submitAndWait(0, appending("plain"));
        assertEquals(client.fetch(0, 2).getTime(), notes.latest.getTime());
        assertEquals(client.fetch(0, 2).reqId, notes.latest.reqId);
        AtomicInteger executions = new AtomicInteger();
        service.submitAndWait(0, builder -> {
            if (executions.incrementAndGet() == 1) {
                append(0, "between");
            }
            return appending("id").decide(builder);
        });
        assertEquals(client.fetch(0, 0).getTime() + " " + client.fetch(0, 1).reqId + " plain between 4",
            query(NOTES + " NOT INDEXED"));
    }

    @Test
    void aDecisionRunsOnItsCallersThreadAndCannotWaitForTheClient() throws SQLException {
        Thread caller = Thread.currentThread();
        Connection kept = service.submitAndWait(0, builder -> {
            assertEquals(caller, Thread.currentThread());
            CompletableFuture<?> queued = CompletableFuture.supplyAsync(() -> service.submit(0, other -> 0)).join();
            List<Executable> waits = List.of(() -> service.submit(1, appending("")), queued::join,
                () -> service.submitAndWait(0, appending("")), () -> service.append(0, new Draft("")),
                service::flushTransactions, () -> service.awaitApplied(0, 5, null));
            waits.forEach(wait -> assertThrows(IllegalStateException.class, wait));
            return notes.snapshot(builder);
        }).value();
        assertThrows(SQLException.class, () -> execute(kept, NOTES));
        assertNull(query(NOTES));
    }

    @Test
    void evictedDecisionsLoseTheirConnectionAndHoldUpNoOthers() throws Exception {
        CompletableFuture<Void> resume = new CompletableFuture<>();
        List<Connection> lent = new CopyOnWriteArrayList<>();
        try {
            for (int count = 0; count < WaltzClientConfig.DEFAULT_NUM_TRANSACTION_RETRY_THREADS; count++) {
                CountDownLatch began = new CountDownLatch(1);
                CompletableFuture<?> slow = service.submit(0, builder -> {
                    lent.add(notes.snapshot(builder));
                    builder.set(new Draft("slow"));
                    began.countDown();
                    return resume.join();
                });
                began.await();
                slow.cancel(false);
            }
            service.submit(0, appending("fast")).join();
            lent.forEach(rows -> assertThrows(SQLException.class, () -> execute(rows, NOTES)));
        } finally {
            resume.complete(null);
        }
        service.flushTransactions();
        assertEquals("fast", query(NOTES));
    }

    @Test
    void anEndlessQueryIsInterrupted() throws SQLException {
        String endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n";
        assertThrows(ClientTimeoutException.class, () -> service.submitAndWait(0,
            CallLimits.of(Duration.ofMillis(300)), builder -> execute(notes.snapshot(builder), endless)));
        service.submitAndWait(0, appending("next"));
        assertEquals("next", query(NOTES));
    }

    @Test
    void aDecisionStoresAKeyInTheSameFileOrInAnother(@TempDir Path folder) throws SQLException {
        Vault shared = service.vault(new SqlKeyStore(pool));
        service.submitAndWait(0, builder -> appending(shared.encrypt("ada", new byte[] {7})).decide(builder));
        assertEquals(7, shared.decrypt(query(NOTES)).orElseThrow()[0]);
        try (HikariDataSource keys = new HikariDataSource()) {
            keys.setJdbcUrl("jdbc:sqlite:" + folder.resolve("keys.db"));
            SqlKeyStore separate = new SqlKeyStore(keys);
            AtomicInteger executions = new AtomicInteger();
            service.submitAndWait(0, builder -> separate.insertEntries(Map.of("" + executions.incrementAndGet(), "")));
            assertEquals(1, executions.get());
        }
    }

    @Test
    void aSetupThatWouldBypassTrialsIsRefused() throws SQLException {
        List.of("", "true").forEach(
            name -> assertThrows(IllegalArgumentException.class, () -> new JdbcOptions().trials(name)));
        assertThrows(IllegalArgumentException.class, () -> new Notes() {
            @Override
            public int applySome(List<Transaction> ready) {
                return 1;
            }
        });
        Notes hidden = new Notes();
        Exception error = failure(IllegalStateException.class, client.submit(0, hidden::snapshot));
        assertTrue(error.getMessage().contains("without a wrapper"), error.getMessage());
        hidden.snapshot(new TestBuilder()).close();
    }
}
