package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.MethodSource;

/** After a rewrite, an older snapshot finds the table empty on PostgreSQL, and gets the error 1412 on MySQL. */
@ParameterizedClass
@MethodSource("serverDrivers")
class MigrationTest extends OnDatabaseServer {
    private final AtomicBoolean isMigrationDue = new AtomicBoolean();

    private String rewrite() {
        return isPostgres() ? "ALTER TABLE account ALTER balance TYPE bigint USING balance + 0"
            : "ALTER TABLE account MODIFY balance BIGINT, FORCE, ALGORITHM = COPY";
    }

    private String countAfterMigration(Connection rows) throws SQLException {
        if (isMigrationDue.getAndSet(false)) {
            execute(rewrite());
        }
        return execute(rows, COUNT);
    }

    private String closing(TransactionBuilder builder) throws SQLException {
        try (Connection rows = callbacks.snapshot(builder)) {
            return countAfterMigration(rows);
        }
    }

    private String throwing(TransactionBuilder builder) throws SQLException {
        try (Connection rows = callbacks.snapshot(builder)) {
            if (countAfterMigration(rows).equals("0")) {
                throw new IllegalArgumentException("no such account");
            }
            return "1";
        }
    }

    private String swallowing(TransactionBuilder builder) {
        try {
            return closing(builder);
        } catch (SQLException | RuntimeException error) {
            return "swallowed";
        }
    }

    private List<Decision<String>> readers() {
        return List.of(this::closing, this::throwing, this::swallowing,
            builder -> countAfterMigration(callbacks.snapshot(builder)));
    }

    @Test
    void noOutcomeOfADecisionCountsIfItsSnapshotWasStale() {
        for (Decision<String> reader : readers()) {
            isMigrationDue.set(true);
            assertEquals("1", service.submitAndWait(0, reader).value());
            isMigrationDue.set(true);
            service.submit(0, builder -> appendingWithLock(reader.decide(builder)).decide(builder)).join();
        }
        assertEquals(List.of("1", "1", "1", "1"), read(FeedOptions.partition(0)));
    }

    @Test
    void aJobWithAStaleSnapshotRunsAgainWithoutUsingAnAttempt() throws Exception {
        service.worker(new WorkerOptions("count").events("asked").attempts(1), (job, result) ->
            result.set(new Draft(readers().get(job.transaction().getHeader()).decide(result)).event("counted")
                .readLock(UNRELATED)));
        for (int reader = 0; reader < readers().size(); reader++) {
            isMigrationDue.set(true);
            service.append(0, new Draft("").event("asked").header(reader)).join();
            int jobs = reader + 1;
            until(() -> results().size() == jobs);
        }
        assertEquals(List.of("1", "1", "1", "1"), results());
    }

    private List<String> results() {
        return client.history(0, -1, new Match(List.of("counted"), List.of())).transactions().stream()
            .map(one -> one.getTransactionData(Serializer.UTF_8)).toList();
    }

    @Test
    void aDecisionThatWaitsForAHeldMigrationSeesTheRows() throws Exception {
        assumeTrue(isPostgres(), "only PostgreSQL migrates in a transaction");
        try (Connection migration = connectDirectly()) {
            migration.setAutoCommit(false);
            execute(migration, rewrite());
            CompletableFuture<Decided<String>> decided = service.submit(0, this::throwing);
            until(this::isLockAwaited);
            migration.commit();
            assertEquals("1", decided.join().value());
        }
    }

    @Test
    void aDecisionIsRetriedAfterItsCachedPlanHasChanged() throws SQLException {
        Decision<String> reader = builder -> inSnapshot(builder, "SELECT * FROM account");
        // PostgreSQL's driver prepares a statement on the server at its fifth use.
        for (int use = 0; use < 6; use++) {
            service.submitAndWait(0, reader);
        }
        execute("ALTER TABLE account ADD owner INTEGER");
        assertEquals("0", service.submitAndWait(0, reader).value());
    }

    @Test
    void withoutAClientTheCallerGetsTheException() throws SQLException {
        Connection rows = callbacks.snapshot(new TestBuilder());
        isMigrationDue.set(true);
        if (isPostgres()) {
            countAfterMigration(rows);
        } else {
            assertEquals(1412, assertThrows(SQLException.class, () -> countAfterMigration(rows)).getErrorCode());
        }
        assertThrows(StaleSnapshotException.class, rows::close);
        rows.close();
    }
}
