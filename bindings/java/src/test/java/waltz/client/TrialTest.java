package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.MethodSource;
import waltz.client.AbstractClientCallbacksForJDBC.ForbiddenJdbcCallException;

/** Trials with each driver of a database server, on a pool of one connection. A transaction is the new balance. */
@ParameterizedClass
@MethodSource("serverDrivers")
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class TrialTest extends OnDatabaseServer {
    private static final String BALANCE = "SELECT balance FROM account";

    @Override
    JdbcOptions options() {
        return new JdbcOptions().events("*");
    }

    @Override
    void apply(Transaction transaction, Connection connection) throws SQLException {
        execute(connection, "UPDATE account SET balance = " + transaction.getTransactionData(Serializer.UTF_8));
    }

    private Void depositWithWrongLock(TransactionBuilder builder) throws SQLException {
        builder.set(new Draft(inSnapshot(builder, BALANCE) + " + 1").readLock(UNRELATED));
        return null;
    }

    @Test
    void aRefusedValueFailsAloneAndDecisionsSeeEachOther() throws SQLException {
        List<CompletableFuture<?>> good = new ArrayList<>();
        List<CompletableFuture<?>> bad = new ArrayList<>();
        for (int number = 0; number < 20; number++) {
            good.add(service.submit(0, this::depositWithWrongLock));
            if (number % 10 == 5) {
                bad.add(service.submit(0, appending("99999999999")));
            }
        }
        good.forEach(CompletableFuture::join);
        bad.forEach(call -> assertEquals("22", failure(SQLException.class, call).getSQLState().substring(0, 2)));
        assertEquals("20", execute(BALANCE));
        assertEquals(19, service.getHighWaterMark(0));
    }

    @Test
    void aDecisionCannotWrite() throws SQLException {
        execute("ALTER TABLE account ADD PRIMARY KEY (balance)");
        service.submitAndWait(0, builder -> {
            assertThrows(ForbiddenJdbcCallException.class, () -> inSnapshot(builder, "DELETE FROM account"));
            ResultSet row = callbacks.snapshot(builder)
                .createStatement(ResultSet.TYPE_FORWARD_ONLY, ResultSet.CONCUR_UPDATABLE).executeQuery(BALANCE);
            row.next();
            assertThrows(ForbiddenJdbcCallException.class, row::deleteRow);
            return depositWithWrongLock(builder);
        });
        assertEquals("1", execute(BALANCE));
    }

    @Test
    void anEvictedStatementIsAbortedAndReleasesTheMark() throws Exception {
        // MySQL's SLEEP would notice the closed socket by itself.
        String endless = isPostgres() ? "SELECT pg_sleep(600)" : "SELECT BENCHMARK(9999999999, MD5(RAND()))";
        String running = isPostgres() ? "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND query"
            : "SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() AND info";
        CompletableFuture<Throwable> aborted = new CompletableFuture<>();
        CompletableFuture<?> slow = service.submit(0,
            builder -> aborted.complete(assertThrows(Exception.class, () -> inSnapshot(builder, endless))));
        until(() -> aborted.isDone() || execute(running + " = '" + endless + "'") != null);
        slow.cancel(false);
        assertInstanceOf(SQLException.class, aborted.join());
        service.submitAndWait(0, this::depositWithWrongLock);
        assertEquals("1", execute(BALANCE));
    }
}
